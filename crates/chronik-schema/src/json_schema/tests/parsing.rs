//! Tests of which texts are valid schemas, how they are stored, and how their references resolve.

use super::{chain, json, parse_with, rows, schema};

#[test]
fn the_canonical_text_is_minified_in_its_own_order_and_the_normalized_one_is_sorted() {
    let parsed = schema(
        "{ 'z': [{'b': 1, 'a': 2}],\r\n '\u{ff5e}': 1, '\u{10400}': '\\u00e4\\/\\u001f\\n', 'Z': 0, 'z': \
         [{'d': 1, 'c': 2}] }",
    );
    assert_eq!(
        parsed.canonical(),
        json("{'z':[{'d':1,'c':2}],'\u{ff5e}':1,'\u{10400}':'ä/\\u001F\\n','Z':0}")
    );
    assert_eq!(
        parsed.normalized(),
        json("{'Z':0,'z':[{'c':2,'d':1}],'\u{10400}':'ä/\\u001F\\n','\u{ff5e}':1}")
    );
}

#[test]
fn numbers_keep_their_digits_in_the_notation_of_java() {
    let parsed = schema(
        "{'x':[2.50,5e2,12.5e3,1.5e1,25e-1,0.0000001,0.000001,-0,-0.0,1e-05,0e3,123456789012345678901234567890]}",
    );
    let numbers =
        "2.50,5E+2,1.25E+4,15,2.5,1E-7,0.000001,0,0.0,0.00001,0E+3,123456789012345678901234567890";
    assert_eq!(parsed.canonical(), format!("{{\"x\":[{numbers}]}}"));
}

#[test]
fn a_refusal_names_the_path_and_the_cause() {
    let table = "
        [] | at #: a schema must be an object, true or false
        {'properties':{'a/b':{'type':'int'}}} | at #/properties/a~1b: the type 'int' is none of
        {'anyOf':[{},{'required':true}]} | at #/anyOf/1: 'required' must be an array of names
        {'items':{'maxLength':1.5}} | at #/items: 'maxLength' must be an integer
        {'type':['string',1]} | 'type' must be a name or a list of names
        {'exclusiveMinimum':true} | unless $schema names draft 4
        {V4,'exclusiveMinimum':1} | must be true or false
        {'pattern':'(a'} | has a '(' without a ')'
        {'patternProperties':{'[a':{}}} | has a '[' without a ']'
        {'enum':'a'} | 'enum' must be an array
        {'$ref':'#/definitions/a','definitions':{'a':{'title':1}}} | at #/definitions/a: 'title' must be a string
        {'$ref':'other.json'} | the $ref 'other.json' names nothing
        {'$ref':'urn:example:other#/a'} | names nothing
        {'$ref':'#/a','a':{'$ref':'#'}} | leads back to itself";
    for [text, cause] in rows(table) {
        let error = parse_with(text, &[]).unwrap_err().to_string();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn unknown_keywords_unused_definitions_and_any_pattern_syntax_are_accepted() {
    let table = r"
        {'$schema':'urn:example:dialect','connect.type':1,'format':'none'}
        {'definitions':{'unused':{'type':'none','$ref':'nowhere'}}}
        {'$ref':'#/definitions/a','type':'none','definitions':{'a':{}}}
        {V4,'if':1,'contains':2}
        {'pattern':'(?<=a)(b)\\1[(]\\Q(\\E'}
        {'properties':{'$ref':{},'$id':{}},'enum':[],'anyOf':[],'required':['a','a']}
        {'$ref':'http://json-schema.org/draft-07/schema#'}";
    for [text] in rows(table) {
        assert_eq!(schema(text).canonical(), json(text));
    }
}

#[test]
fn a_reference_resolves_by_name_uri_pointer_or_anchor() {
    let imports = [
        ("lib/unit.json", "{'type':'integer'}"),
        (
            "lib/money.json",
            "{'$ref':'unit.json','definitions':{'a':{'$ref':'#/definitions/b'},'b':{'type':'integer'}}}",
        ),
        ("a name", "{'$id':'urn:example:named','type':'integer'}"),
    ];
    let table = "
        {'$ref':'lib/money.json'}
        {'$ref':'./lib/money.json#/definitions/a'}
        {'$id':'https://example.com/a/b.json','allOf':[{'$ref':'lib/unit.json#'}]}
        {'$id':'https://example.com/a/b.json','allOf':[{'$ref':'/a/lib/unit.json'}]}
        {'$ref':'a name'}
        {'$ref':'urn:example:named'}
        {'$ref':'#/x/a~1b%20c/0','x':{'a/b c':[{'type':'integer'}]}}
        {'$ref':'#n','definitions':{'enum':{'$id':'#n','type':'integer'}}}
        {V4,'allOf':[{'id':'urn:example:a','allOf':[{'$ref':'#/x'}]}],'x':{'type':'integer'}}
        {V2020,'$ref':'e.json#n','$defs':{'e':{'$id':'e.json','$defs':{'a':{'$anchor':'n','type':'integer'}}}}}";
    for [text] in rows(table) {
        let parsed = parse_with(text, &imports).unwrap_or_else(|cause| panic!("{text}: {cause}"));
        assert_eq!(parsed.validate(b"1"), Ok(()), "{text}");
        assert!(parsed.validate(b"1.5").is_err(), "{text}");
    }
}

#[test]
fn equivalence_depends_on_the_order_of_keys_and_on_the_references() {
    let with = |import| parse_with("{'$ref':'a'}", &[("a", import)]).unwrap();
    assert!(with("{'type':'null'}").is_equivalent(&with("{ 'type': 'null' }")));
    assert!(!with("{'type':'null'}").is_equivalent(&with("{}")));
    assert!(!schema("{'a':1,'b':2}").is_equivalent(&schema("{'b':2,'a':1}")));
}

#[test]
fn a_long_chain_of_references_needs_no_stack() {
    let parsed = schema(&chain(10_000, "NEXT", "{'type':'null'}"));
    assert_eq!(parsed.validate(b"null"), Ok(()));
    assert!(parsed.validate(b"1").is_err());
}
