//! Verdicts, paths and messages of the compatibility check.

use super::{assert_refused, field, parse_with, record, schema};

fn findings(reader: &str, writer: &str) -> Vec<String> {
    let found = schema(reader).incompatibilities(&schema(writer)).unwrap();
    let short = |found: &crate::Incompatibility| format!("{} {}", found.rule, found.path);
    found.iter().map(short).collect()
}

#[test]
fn a_reader_reads_promoted_renamed_and_defaulted_data() {
    for (reader, writer) in [
        ("'double'", "['int','long','float']"),
        ("'bytes'", "'string'"),
        ("['null','long']", "'int'"),
        ("'int'", "[]"),
        (
            "{'type':'long','logicalType':'time-micros'}",
            "{'type':'int','logicalType':'date'}",
        ),
        (&field("'int','default':0"), &record("other.R", "")),
        (
            &record("R", "{'name':'b','type':'int','aliases':['a']}"),
            &field("'int'"),
        ),
        (&field("['null','R']"), &field("['R','null']")),
        (
            "['null',{'type':'enum','name':'n.New','aliases':['Old'],'symbols':['A'],'default':'A'}]",
            "{'type':'enum','name':'n.Old','symbols':['B']}",
        ),
        (
            &format!("[{},{}]", field("'int'"), record("x.R", "")),
            &record("R", ""),
        ),
    ] {
        assert_eq!(findings(reader, writer), [""; 0], "{reader} {writer}");
    }
}

#[test]
fn each_finding_has_its_rule_and_the_path_of_its_field() {
    let nested = |fields: &str| {
        let items = record("Line", fields);
        field(&format!("['null',{{'type':'array','items':{items}}}]"))
    };
    let reader = nested(
        "{'name':'i','type':'int'},{'name':'j','type':'int'},{'name':'new','type':'int'},
         {'name':'u','type':{'type':'map','values':['null','int']}},
         {'name':'e','type':{'type':'enum','name':'E','symbols':['A']}},
         {'name':'f','type':{'type':'fixed','name':'G','size':1}},
         {'name':'x','type':'long','aliases':['i','j']}",
    );
    let writer = nested(
        "{'name':'i','type':'long'},{'name':'j','type':'long'},
         {'name':'u','type':{'type':'map','values':['int','string']}},
         {'name':'e','type':{'type':'enum','name':'E','symbols':['A','B']}},
         {'name':'f','type':{'type':'fixed','name':'F','size':2}}",
    );
    let expected = [
        "TYPE_MISMATCH a[].i",
        "TYPE_MISMATCH a[].j",
        "READER_FIELD_MISSING_DEFAULT_VALUE a[].new",
        "MISSING_UNION_BRANCH a[].u{}",
        "MISSING_ENUM_SYMBOLS a[].e",
        "NAME_MISMATCH a[].f",
        "FIXED_SIZE_MISMATCH a[].f",
        "AMBIGUOUS_FIELD_ALIAS a[].x",
    ];
    assert_eq!(findings(&reader, &writer), expected);
}

#[test]
fn the_message_for_a_field_without_a_default_names_the_fix() {
    let reader = schema(&field("['null','string']"));
    let found = reader.incompatibilities(&schema(&record("R", ""))).unwrap();
    assert_eq!(
        found[0].to_string(),
        "READER_FIELD_MISSING_DEFAULT_VALUE at a: the reader's field 'a' has no default, and the \
         writer's record R does not have that field; add a default to the field (\"default\": \
         null), or an alias if it was renamed, or keep the field in the writer's schema"
    );
}

#[test]
fn a_type_that_fails_in_one_branch_is_still_reported_where_it_has_no_alternative() {
    let fields = |first: &str, second: &str| {
        record(
            "R",
            &format!("{{'name':'a','type':{first}}},{{'name':'b','type':'{second}'}}"),
        )
    };
    let strict = record("x.T", "{'name':'v','type':'int'}");
    let reader = fields(&format!("[{strict},{}]", record("T", "")), "x.T");
    let writer = fields(&record("T", ""), "T");
    assert_eq!(
        findings(&reader, &writer),
        ["READER_FIELD_MISSING_DEFAULT_VALUE b.v"]
    );
}

#[test]
fn wide_schemas_are_compared_within_the_budget() {
    let branches: Vec<_> = (0..3000).map(|n| record(&format!("T{n}"), "")).collect();
    let union = format!("[{}]", branches.join(","));
    assert_eq!(findings(&union, &union), [""; 0]);
    assert_eq!(findings("['null']", &union).len(), 100);
}

#[test]
fn a_comparison_through_a_long_chain_of_references_is_refused() {
    let link = |n: usize| {
        record(
            &format!("T{}", n + 1),
            &format!("{{'name':'a','type':['null','T{n}']}}"),
        )
    };
    let imports: Vec<_> = [record("T0", "")]
        .into_iter()
        .chain((0..900).map(link))
        .collect();
    let deep = parse_with("'T900'", &imports).unwrap();
    assert!(deep.is_equivalent(&parse_with("'T900'", &imports).unwrap()));
    assert_refused(deep.incompatibilities(&deep), "more than 400 types deep");
    assert_refused(deep.resolved(), "nested too deeply");
}
