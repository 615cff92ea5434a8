//! Tests of the compatibility rules. A table row holds an old schema, a new schema, the rules broken when the new one
//! reads the old one, and the rules broken when the old one reads the new one.

use super::{chain, parse_with, rows, schema};

fn rules(reader: &str, writer: &str) -> String {
    let findings = schema(reader).incompatibilities(&schema(writer)).unwrap();
    let rules: Vec<_> = findings.iter().map(|finding| finding.rule).collect();
    if rules.is_empty() {
        "-".to_owned()
    } else {
        rules.join(" ")
    }
}

fn check(table: &str) {
    for [old, new, backward, forward] in rows(table) {
        assert_eq!(
            [rules(new, old), rules(old, new)],
            [backward, forward],
            "{old} to {new}"
        );
    }
}

#[test]
fn types_and_scalars_may_only_widen() {
    check("
        {'type':'integer'} | {'type':'number'} | - | TYPE_NARROWED
        {'type':'null'} | {'type':'boolean'} | TYPE_CHANGED | TYPE_CHANGED
        {'type':'string'} | {'title':'any'} | - | TYPE_CHANGED
        false | {'type':'string'} | - | TYPE_CHANGED
        {'properties':{'a':{}}} | {'type':'object','properties':{'a':{}}} | TYPE_ADDED | -
        true | {} | - | -
        {'type':'string','format':'date'} | {'type':'string','default':''} | - | -
        {'minLength':2,'maxLength':4} | {'minLength':1,'maxLength':5} | - | MIN_LENGTH_INCREASED MAX_LENGTH_DECREASED
        {'type':'string'} | {'type':'string','maxLength':5,'pattern':'a'} | MAX_LENGTH_ADDED PATTERN_ADDED | -
        {'pattern':'a'} | {'pattern':'b'} | PATTERN_CHANGED | PATTERN_CHANGED
        {'minimum':1,'maximum':1e2} | {'minimum':0.5,'maximum':100} | - | MINIMUM_INCREASED
        {'maximum':1} | {'exclusiveMaximum':2} | EXCLUSIVE_MAXIMUM_ADDED | MAXIMUM_ADDED
        {'exclusiveMinimum':1} | {'exclusiveMinimum':2} | EXCLUSIVE_MINIMUM_INCREASED | -
        {'multipleOf':0.3} | {'multipleOf':0.10} | - | MULTIPLE_OF_EXPANDED
        {'multipleOf':1e30} | {'multipleOf':8} | - | MULTIPLE_OF_EXPANDED
        {'multipleOf':4} | {'multipleOf':6} | MULTIPLE_OF_CHANGED | MULTIPLE_OF_CHANGED
        {'enum':[1,{'a':1,'b':2}]} | {'enum':[{'b':2,'a':1},1.0,null]} | - | ENUM_ARRAY_NARROWED
        {'enum':['a']} | {'enum':['b']} | ENUM_ARRAY_CHANGED | ENUM_ARRAY_CHANGED
        {'const':1} | {'const':2} | ENUM_ARRAY_CHANGED | ENUM_ARRAY_CHANGED");
}

#[test]
fn the_content_model_decides_which_properties_may_be_added_or_removed() {
    check("
        {'properties':{}} | {'properties':{'a':{'type':'null'}}} | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL | -
        {'properties':{}} | {'properties':{'a':true}} | - | -
        {'additionalProperties':false} | {'additionalProperties':false,'properties':{'a':{}}} | - | \
        PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL
        {'additionalProperties':false} | {'additionalProperties':false,'properties':{'a':false}} | - | -
        {V2020,'unevaluatedProperties':false} | {V2020,'unevaluatedProperties':false,'properties':{'a':{}}} | - | \
        PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL
        {'additionalProperties':false} | {'properties':{'a':{}},'required':['a']} | \
        REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL \
        ADDITIONAL_PROPERTIES_REMOVED
        {'patternProperties':{'^n':{'type':'integer'}}} | \
        {'patternProperties':{'^n':{'type':'integer'}},'properties':{'n1':{'type':'number'}}} | - | \
        PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL TYPE_NARROWED
        {'patternProperties':{'^(?!x)':{'type':'null'}}} | {'properties':{'a':{'type':'boolean'}}} | \
        PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL TYPE_CHANGED | \
        PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL PATTERN_PROPERTY_ADDED TYPE_CHANGED
        {'additionalProperties':true} | {'additionalProperties':{'type':'null'}} | ADDITIONAL_PROPERTIES_NARROWED | -
        {'additionalProperties':{'type':'integer'}} | {'additionalProperties':{'type':'number'}} | - | TYPE_NARROWED
        {'properties':{'a':{}}} | {'properties':{'a':{}},'required':['a']} | REQUIRED_ATTRIBUTE_ADDED | -
        {'properties':{'a':{}}} | {'properties':{'a':{'default':null}},'required':['a']} | - | -
        {'minProperties':1} | {'maxProperties':1} | MAX_PROPERTIES_ADDED | MIN_PROPERTIES_ADDED
        {'dependencies':{'a':['b']}} | {V2019,'dependentRequired':{'a':['c','b']}} | DEPENDENCY_ARRAY_EXTENDED | -
        {'dependencies':{'a':['b']}} | {'dependencies':{'a':['c']}} | DEPENDENCY_ARRAY_CHANGED | \
        DEPENDENCY_ARRAY_CHANGED
        {'dependencies':{'a':['b']}} | {'dependencies':{'a':{}}} | DEPENDENCY_SCHEMA_ADDED | DEPENDENCY_ARRAY_ADDED
        {'dependencies':{'a':{'maxProperties':2}}} | {'dependencies':{'a':{'maxProperties':3}}} | - | \
        MAX_PROPERTIES_DECREASED");
}

#[test]
fn every_keyword_that_can_refuse_a_value_is_compared() {
    check("
        {V2019,'contains':{},'minContains':1} | {V2019,'contains':{},'minContains':2} | MIN_CONTAINS_INCREASED | -
        {V2019,'contains':{}} | {V2019,'contains':{},'maxContains':2} | MAX_CONTAINS_ADDED | -
        {'uniqueItems':false} | {'contains':{'type':'null'}} | CONTAINS_ADDED | -
        {'contains':{'type':'number'}} | {'contains':{'type':'integer'}} | TYPE_NARROWED | -
        {'properties':{}} | {'propertyNames':{'maxLength':1}} | PROPERTY_NAMES_ADDED | -
        {'required':[]} | {'required':['a']} | REQUIRED_ATTRIBUTE_ADDED | -
        {'required':[]} | {'required':['a'],'properties':{'a':{}}} | REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL | -
        {'if':{'minimum':1},'then':{'maximum':9}} | {'if':{'minimum':1},'then':{'maximum':8}} | MAXIMUM_DECREASED | -
        {'if':{'minimum':1},'then':false} | {'if':{'minimum':0},'then':false} | CONDITION_CHANGED | -
        {V4,'minimum':1} | {V4,'minimum':1,'exclusiveMinimum':true} | EXCLUSIVE_MINIMUM_ADDED | -
        {'maximum':9007199254740993} | {'maximum':9007199254740992} | MAXIMUM_DECREASED | -
        {'patternProperties':{'^x':{'type':'number'}}} | {'patternProperties':{'^x':{'type':'integer'}}} | \
        TYPE_NARROWED | -
        {'patternProperties':{'^x':{}},'additionalProperties':false} | \
        {'patternProperties':{'^x':{},'^y':{'type':'null'}},'additionalProperties':false} | - | PATTERN_PROPERTY_REMOVED
        {V2020,'unevaluatedProperties':false,'if':{'minProperties':1},'then':{'properties':{'b':{}}}} | \
        {V2020,'unevaluatedProperties':false,'if':{'minProperties':2},'then':{'properties':{'b':{}}}} | \
        UNEVALUATED_NARROWED | COMBINED_TYPE_SUBSCHEMAS_CHANGED CONDITION_CHANGED
        {V2020,'unevaluatedProperties':false,'anyOf':[{'properties':{'a':{'type':'string'}}}]} | \
        {V2020,'unevaluatedProperties':false,'anyOf':[{},{'properties':{'a':{'type':'null'}}}]} | \
        UNEVALUATED_NARROWED | COMBINED_TYPE_SUBSCHEMAS_CHANGED UNEVALUATED_NARROWED SUM_TYPE_NARROWED \
        COMBINED_TYPE_SUBSCHEMAS_CHANGED COMBINED_TYPE_SUBSCHEMAS_CHANGED TYPE_CHANGED
        {V2020,'unevaluatedItems':false,'contains':{'type':'null'},'allOf':[{'contains':{'type':'string'}}]} | \
        {V2020,'unevaluatedItems':false,'contains':{'type':'null'}} | UNEVALUATED_NARROWED | TYPE_CHANGED
        {'type':'object'} | {'type':'object','propertyNames':{'type':'string'}} | - | -
        {'patternProperties':{'^x':{}},'additionalProperties':false} | \
        {'patternProperties':{'.*':{}},'additionalProperties':false} | - | PATTERN_PROPERTY_REMOVED
        {'additionalItems':false} | {'items':[],'additionalItems':false} | ADDITIONAL_ITEMS_REMOVED | -
        {V2020,'allOf':[{'properties':{'a':{}}}],'unevaluatedProperties':false} | \
        {V2020,'allOf':[{'properties':{}}],'unevaluatedProperties':false} | UNEVALUATED_NARROWED | -");
}

#[test]
fn the_lenient_policy_allows_adding_and_removing_optional_properties() {
    for is_open in [true, false] {
        let object = |members: &str| {
            schema(&format!(
                "{{'allOf':[{{'additionalProperties':{is_open},{members}}}]}}"
            ))
        };
        let without = object("'properties':{}");
        let optional = object("'properties':{'a':{'type':'null'}}");
        let required = object("'properties':{'a':{'type':'null'}},'required':['a']");
        let changed = object("'properties':{'a':{'type':'string'}}");
        for (reader, writer, is_compatible) in [
            (&optional, &without, true),
            (&without, &optional, true),
            (&without, &required, true),
            (&required, &without, false),
            (&changed, &optional, false),
        ] {
            let findings = reader.lenient_incompatibilities(writer).unwrap();
            assert_eq!(findings.is_empty(), is_compatible, "{reader:?} {writer:?}");
        }
    }
}

#[test]
fn tuples_follow_the_same_content_models_in_every_draft() {
    check("
        {'type':'array'} | {'type':'array','items':{'type':'null'}} | SCHEMA_ADDED | -
        {'minItems':1} | {'minItems':2,'uniqueItems':true} | MIN_ITEMS_INCREASED UNIQUE_ITEMS_ADDED | -
        {'items':[{'type':'integer'}]} | {'items':[{'type':'number'},{'type':'null'}]} | \
        ITEM_ADDED_TO_OPEN_CONTENT_MODEL | TYPE_NARROWED
        {'items':[{}],'additionalItems':false} | {V2020,'prefixItems':[{},{}],'items':false} | - | \
        ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL
        {'items':[{}]} | {V2020,'prefixItems':[{}],'unevaluatedItems':false} | ADDITIONAL_ITEMS_REMOVED | -
        {'items':[],'additionalItems':{'type':'null'}} | {'items':[{}]} | - | \
        ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL ADDITIONAL_ITEMS_NARROWED TYPE_CHANGED
        {'items':[],'additionalItems':{}} | {'items':[false],'additionalItems':{}} | \
        ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL TYPE_CHANGED | -");
}

#[test]
fn branches_are_matched_one_to_one_in_any_order() {
    check("
        {'type':'string'} | {'type':['null','string']} | - | TYPE_CHANGED
        {'type':'string'} | {'allOf':[{'type':'string'}]} | - | -
        {'type':['null','string']} | {'anyOf':[{'type':'string'},{'type':'null'}]} | - | -
        {'type':['null','string']} | {'type':['null','string','array']} | - | SUM_TYPE_NARROWED
        {'oneOf':[{'type':'null'},{'type':'string'}]} | {'type':['null','string']} | - | COMBINED_TYPE_CHANGED
        {'allOf':[{'type':'null'}]} | {'oneOf':[{'type':'string'},{'type':'null'}]} | - | COMBINED_TYPE_CHANGED
        {'allOf':[{'minimum':1}]} | {'allOf':[{'maximum':5},{'minimum':1}]} | PRODUCT_TYPE_EXTENDED | -
        {'type':'string','enum':['a']} | {'type':'string'} | - | TYPE_CHANGED
        {'type':'string','enum':['a']} | {'type':'string','enum':['a','b']} | - | COMBINED_TYPE_SUBSCHEMAS_CHANGED \
        ENUM_ARRAY_NARROWED
        {'anyOf':[{'maximum':1},{'maximum':3}]} | {'anyOf':[{'maximum':3},{'maximum':2}]} | - | \
        COMBINED_TYPE_SUBSCHEMAS_CHANGED MAXIMUM_DECREASED
        {'not':{'type':'number'}} | {'not':{'type':'integer'}} | - | NOT_TYPE_EXTENDED
        {'not':{'not':{'type':'integer'}}} | {'not':{'not':{'type':'number'}}} | - | NOT_TYPE_EXTENDED");
}

#[test]
fn a_change_is_found_behind_recursive_and_external_references() {
    let tree = |leaf: &str| format!("{{'anyOf':[{{'items':{{'$ref':'#'}}}},{{'type':'{leaf}'}}]}}");
    assert_eq!(rules(&tree("number"), &tree("integer")), "-");
    assert!(rules(&tree("integer"), &tree("number")).ends_with("TYPE_NARROWED"));

    let with = |import| parse_with("{'items':{'$ref':'a.json'}}", &[("a.json", import)]).unwrap();
    let findings = with("{'maximum':1}").incompatibilities(&with("{'maximum':2}"));
    assert_eq!(
        findings.unwrap()[0].to_string(),
        "MAXIMUM_DECREASED at #/items/maximum: the reader's 'maximum' is 1, and the writer's is 2"
    );
}

#[test]
fn a_finding_in_a_branch_names_the_branch_and_the_change() {
    let optional = |values| {
        schema(&format!(
            "{{'properties':{{'a':{{'anyOf':[{{'type':'null'}},{{'enum':{values}}}]}}}}}}"
        ))
    };
    let findings = optional("['x']")
        .incompatibilities(&optional("['x','y']"))
        .unwrap();
    assert_eq!(
        findings[1].to_string(),
        "ENUM_ARRAY_NARROWED at #/properties/a/anyOf/1/enum: the writer's 'enum' allows \"y\", and the reader's \
         does not"
    );
}

#[test]
fn long_chains_shared_definitions_and_wide_unions_are_compared_within_the_budget() {
    for (count, link) in [(2000, "{'items':NEXT}"), (40, "{'anyOf':[NEXT,NEXT]}")] {
        let [narrow, wide] =
            ["{'maximum':1}", "{'maximum':2}"].map(|last| chain(count, link, last));
        assert_eq!(rules(&wide, &narrow), "-");
        assert!(rules(&narrow, &wide).ends_with("MAXIMUM_DECREASED"));
    }
    let union = |branches: &mut dyn Iterator<Item = usize>, title: &str| {
        let branches = branches
            .map(|n| format!("{{'{title}':'e{n}','properties':{{'kind':{{'const':{n}}}}}}}"));
        format!("{{'oneOf':[{}]}}", branches.collect::<Vec<_>>().join(","))
    };
    assert_eq!(
        rules(
            &union(&mut (0..1001).rev(), "title"),
            &union(&mut (0..1000), "title")
        ),
        "-"
    );
    assert_eq!(
        rules(&union(&mut (0..41).rev(), "x"), &union(&mut (0..40), "x")),
        "-"
    );
    assert_eq!(
        rules(&union(&mut (0..101), "x"), &union(&mut (1..101), "x")),
        "-"
    );
}
