//! Parsing, canonical and normalised text, and equivalence.

use super::{assert_refused, field, parse, parse_with, quoted, record, schema};

#[test]
fn the_canonical_text_matches_java() {
    for (text, canonical) in [
        ("\u{feff}{ 'type' : 'float', 'doc': 'x' }\r\n", "'float'"),
        ("/* ' */ ['null', // \\\n 'int'] // end", "['null','int']"),
        (
            "{'p':'/* a */','type':'int'}",
            "{'type':'int','p':'/* a */'}",
        ),
        (
            "{'type':'int','p':[-0,-0.0,2.50,1e7,9999999.0,1e-3,12e-5,5e-324,10000000000000000000]}",
            "{'type':'int','p':[0,-0.0,2.5,1.0E7,9999999.0,0.001,1.2E-4,4.9E-324,10000000000000000000]}",
        ),
        (
            r"{'type':'int','p':'\u001f\u00e9\/\b'}",
            r"{'type':'int','p':'\u001Fé/\b'}",
        ),
        (
            "{'aliases':['a.G','b.H','G'],'x':1,'size':2,'doc':'d','name':'a.F','type':'fixed'}",
            "{'type':'fixed','name':'F','namespace':'a','doc':'d','size':2,'x':1,'aliases':['G','b.H']}",
        ),
        (
            &field("'double','x':1,'aliases':['b'],'order':'IGNORE','default':'1.50'"),
            &field("'double','default':1.5,'order':'ignore','aliases':['b'],'x':1"),
        ),
        (
            &field("'float','default':'NaN'"),
            &field("'float','default':'NaN'"),
        ),
        (
            "[{'type':'array','items':'E'},{'type':'enum','name':'E','symbols':[]}]",
            "[{'type':'array','items':{'type':'enum','name':'E','symbols':[]}},'E']",
        ),
        (
            &record("n.map", "{'name':'a','type':['null',{'type':'n.map'}]}"),
            "{'type':'record','name':'map','namespace':'n','fields':[{'name':'a','type':['null','n.map']}]}",
        ),
    ] {
        let parsed = schema(text);
        assert_eq!(parsed.check_new(), Ok(()));
        assert_eq!(parsed.canonical(), quoted(canonical));
        assert_eq!(schema(canonical).canonical(), quoted(canonical));
    }
}

#[test]
fn normalising_sorts_and_puts_the_logical_type_first() {
    for (text, normalized) in [
        (
            "{'type':'bytes','z':{'b':1,'a':2},'scale':1,'a':0,'precision':3,'logicalType':'decimal'}",
            "{'type':'bytes','logicalType':'decimal','precision':3,'scale':1,'a':0,'z':{'a':2,'b':1}}",
        ),
        (
            "{'type':'int','logicalType':'uuid','a':0}",
            "{'type':'int','a':0,'logicalType':'uuid'}",
        ),
        (
            &field("{'type':'map','values':'float'},'default':{'y':1,'x':0.1},'aliases':['c','b']"),
            &field(
                "{'type':'map','values':'float'},'default':{'x':0.1,'y':1.0},'aliases':['b','c']",
            ),
        ),
        (
            &field("['null','int'],'default':1"),
            &field("['null','int']"),
        ),
        (
            "{'type':'error','name':'R','doc':'','fields':[]}",
            &record("R", ""),
        ),
    ] {
        assert_eq!(schema(text).normalized(), quoted(normalized));
        assert_eq!(schema(normalized).normalized(), quoted(normalized));
    }
}

#[test]
fn a_refusal_names_the_field_and_the_cause() {
    let fixed = |size: u8| format!("{{'type':'fixed','name':'F','size':{size}}}");
    for (text, cause) in [
        ("", "invalid JSON"),
        ("'int' /* open", "invalid JSON"),
        ("5", "5 is not a type"),
        ("{'type':'object'}", "needs the schemaType JSON"),
        ("{'type':{'type':'int'}}", "'type' must be a string"),
        ("{'type':'record','name':'R'}", "'fields' is missing"),
        (&field("'text'"), "in the field R.a: the type 'text' is not"),
        (&field("{'type':'map'}"), "R.a: 'values' is missing"),
        (&field("'int','order':'up'"), "'order' must be"),
        (&field("'int','aliases':[1]"), "only strings"),
        (
            &field("'int'},{'name':'a','type':'int'"),
            "two fields are named 'a'",
        ),
        (&field("['R','R']"), "two branches of the type record R"),
        ("['int',['long']]", "holds another union"),
        (&record("int", ""), "name of a primitive type"),
        (
            "{'type':'enum','name':'E','symbols':['X','X']}",
            "occurs twice",
        ),
        (
            "{'type':'enum','name':'E','symbols':[],'default':'X'}",
            "not a symbol",
        ),
        ("{'type':'fixed','name':'F','size':-1}", "'size' must be"),
        (
            &format!("[{},{{'type':'map','values':{}}}]", fixed(1), fixed(2)),
            "'F' has two different definitions",
        ),
    ] {
        assert_refused(parse(text), cause);
    }
}

#[test]
fn bad_names_and_defaults_are_refused_only_in_a_new_schema() {
    for (text, cause) in [
        (
            record("my-db.T", ""),
            "'my-db' is not a valid part of a namespace",
        ),
        (
            field(&record("n.In", "{'name':'up','type':['null','R']}")),
            "the type 'n.R' is not",
        ),
        (record("Größe", ""), "not a valid name of a type"),
        (
            record("R", "{'name':'','type':'int'}"),
            "not a valid name of a field",
        ),
        (field("'string','default':null"), "a union with \"null\""),
        (
            field("'int','default':2147483648"),
            "R.a: the default 2147483648",
        ),
        (
            field("'long','default':1.0"),
            "not a value of the type long",
        ),
        (
            field("'float','default':'inf'"),
            "not a value of the type float",
        ),
        (field("['null','int'],'default':''"), "union [null, int]"),
        (
            field("'R','default':{}"),
            "not a value of the type record R",
        ),
    ] {
        assert_refused(schema(&text).check_new(), cause);
    }
    let old = schema(&field("'string','default':null"));
    assert_eq!(old.decode(b"\x02x").unwrap(), quoted("{'a':'x'}"));
    assert_refused(old.encode("{}", None), "its default is invalid");
}

#[test]
fn a_reference_is_named_in_the_text_and_defined_in_the_resolved_text() {
    let money = "{'type':'fixed','name':'Money','namespace':'m','size':8}";
    let referring = parse_with(&field("'m.Money'"), &[money]).unwrap();
    assert_eq!(referring.canonical(), quoted(&field("'m.Money'")));
    assert_eq!(referring.resolved(), Ok(Some(quoted(&field(money)))));
    assert!(referring.is_equivalent(&schema(&field(money))));
    let repeating = parse_with(&field(money), &[money, money]).unwrap();
    assert_eq!(repeating.canonical(), referring.canonical());
    assert_refused(parse_with("'int'", &["'X'"]), "in the reference 'other'");
}

#[test]
fn equivalence_ignores_only_spelling_and_the_order_of_properties() {
    let one = schema(&field("['null','R'],'x':1,'y':2"));
    assert!(one.is_equivalent(&schema(&field("[{'type':'null'},'R'],'y':2,'x':1"))));
    for other in [
        "['R','null'],'x':1,'y':2",
        "['null','R'],'x':1",
        "['null','R'],'x':1,'y':2,'doc':''",
        "['null','R'],'x':1,'y':2,'default':null",
        "['null','R'],'x':1,'y':2,'aliases':['b']",
    ] {
        assert!(!one.is_equivalent(&schema(&field(other))), "{other}");
    }
}

#[test]
fn depth_and_the_cost_of_names_are_limited() {
    let arrays = |depth| "{'type':'array','items':".repeat(depth) + "'int'" + &"}".repeat(depth);
    assert!(parse(&arrays(64)).is_ok());
    assert_refused(parse(&arrays(65)), "nested too deeply");
    assert_refused(parse(&arrays(5000)), "nested too deeply");

    // The text is flat, but printing it would nest each record inside the previous one.
    let link = |n: usize| {
        record(
            &format!("T{n}"),
            &format!("{{'name':'a','type':'T{}'}}", n + 1),
        )
    };
    for length in [50, 2000] {
        let chain: Vec<_> = (0..length).map(link).collect();
        let text = format!(
            "[{},{}]",
            chain.join(","),
            record(&format!("T{length}"), "")
        );
        assert_refused(parse(&text), "nested too deeply");
    }

    let uses = format!("[{}'R']", "'R',".repeat(10_000));
    let name = "n".repeat(4000) + ".R";
    let text = record(&name, &format!("{{'name':'a','type':{uses}}}"));
    assert_refused(parse(&text), "too complex");
    assert_refused(
        parse(&record(&"n".repeat(4097), "")),
        "more than 4096 bytes",
    );
}
