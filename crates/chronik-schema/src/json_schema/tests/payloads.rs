//! Decoding, validating and encoding, and the limits of a validation.

use super::{chain, json, parse_with, rows, schema};

fn refusal(text: &str, payload: &str) -> String {
    let result = schema(text).validate(json(payload).as_bytes());
    result.expect_err(payload).to_string()
}

fn nested(depth: usize, inner: &str) -> String {
    format!("{}{inner}{}", "[".repeat(depth), "]".repeat(depth))
}

#[test]
fn a_payload_is_decoded_exactly_and_encoded_only_if_it_conforms() {
    let parsed = schema("{'required':['z']}");
    let text = json("{'z':1.10,'a':[18446744073709551617,'ä']}");
    let payload = json("\u{feff}{ 'z': 1.10,\r\n 'a': [18446744073709551617, '\\u00e4'] }");
    assert_eq!(parsed.validate(payload.as_bytes()), Ok(()));
    assert_eq!(parsed.decode(payload.as_bytes()).unwrap(), text);
    assert_eq!(parsed.encode(&text, None).unwrap(), text.as_bytes());
    assert_eq!(parsed.decode(b"{ }").unwrap(), "{}");
    assert!(parsed.encode("{}", None).is_err());
    for payload in [&b""[..], b"1 2", b"\"\xff\"", &[b'['; 100_000]] {
        assert!(parsed.decode(payload).is_err() && parsed.validate(payload).is_err());
    }
}

#[test]
fn each_keyword_accepts_and_refuses_as_its_draft_says() {
    let table = r#"
        {'properties':{'a':{'items':{'type':'integer'}}}} | {'a':[1,2.0]} | {'a':[1,'x']} | at /a/1: the value is not of type
        {'type':['string','null'],'maxLength':1} | null | 'ab' | longer than 1
        {'type':'string','enum':['a','b'],'format':'date'} | 'a' | 'c' | is not one of
        {'const':{'a':1}} | {'a':1.0} | {} | was expected
        {V4,'minimum':1,'exclusiveMinimum':true,'const':0} | 2 | 1 | minimum of 1
        {'maximum':9007199254740992} | 9007199254740992 | 9007199254740993 | maximum
        {'multipleOf':0.01} | 19.99 | 0.005 | multiple of
        {'required':['a'],'additionalProperties':false,'patternProperties':{'^a':{}}} | {'a':1} | {'a':1,'b':2} | 'b' was unexpected
        {'dependencies':{'a':['b'],'c':{'required':['d']}}} | {'a':1,'b':2} | {'c':1} | required property
        {'propertyNames':{'maxLength':1}} | {'a':1} | {'ab':1} | longer than 1
        {'items':[{'type':'null'}],'additionalItems':false} | [null] | [null,1] | 1
        {'prefixItems':[false],'additionalItems':false,'maxItems':1} | [1] | [1,2] | more than 1
        {V2020,'prefixItems':[{}],'items':{'type':'null'}} | [1,null] | [1,2] | at /1
        {V2019,'contains':{'type':'null'},'minContains':2} | [null,null] | [null] | 2
        {'uniqueItems':true} | [1,'1',[1],[[],[]],[[[]]],{'a':1},1.5] | [{'a':1},{'a':1.0}] | two equal items
        {'anyOf':[{'type':'string'},{'type':'integer'}]} | 1 | null | no schema of 'anyOf'
        {'oneOf':[{'minimum':1},{'maximum':3}]} | 0 | 2 | exactly one schema of 'oneOf'
        {'oneOf':[{'type':'null'},{'type':'object','properties':{'a':{'type':'null'}}}]} | null | {'a':1} | at /a:
        {'oneOf':[{'type':'null'},{}]} | 1 | null | exactly one
        {'not':{'type':'null'}} | 1 | null | under 'not'
        {'if':{'minimum':5},'then':{'multipleOf':2},'else':false} | 6 | 7 | multiple of
        {'$ref':'#/a','maximum':1,'a':{'minimum':1}} | 2 | 0 | minimum
        {V2019,'$ref':'#/a','maximum':1,'a':{'minimum':1}} | 1 | 2 | maximum
        {V2020,'$ref':'#/a','anyOf':[{'properties':{'b':{'const':1}}},{}],'unevaluatedProperties':false,'a':{'properties':{'a':{}}}} | {'a':1,'b':1} | {'b':2} | 'b' was unexpected
        {V2020,'allOf':[{'prefixItems':[{}]}],'unevaluatedItems':false} | [1] | [1,2] | nevaluated
        {'pattern':'^\\d+$'} | '12' | '١' | does not match
        {'pattern':'^(?!\\.)(?=.*@)[a-z.@]+$'} | 'a@b' | '.a@b' | does not match '^(?!
        {'pattern':'^(?!\\.)(?=.*@)[a-z.@]+$'} | 1 | 'ab' | does not match
        {'properties':{'a':{'not':{'pattern':'(a)\\1'}}}} | {} | {'a':'x'} | linear-time engine
        {'patternProperties':{'a(?!b)':{}}} | {} | {'a':1} | linear-time engine
        {'type':'integer'} | 1 | {'$serde_json::private::RawValue':'1'} | not of type"#;
    for [text, good, bad, cause] in rows(table) {
        assert_eq!(
            schema(text).validate(json(good).as_bytes()),
            Ok(()),
            "{text}"
        );
        let error = refusal(text, bad);
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn a_dynamic_reference_leads_to_the_extending_schema() {
    for (draft, anchor, reference) in [
        ("V2019", "'$recursiveAnchor':true", "'$recursiveRef':'#'"),
        ("V2020", "'$dynamicAnchor':'n'", "'$dynamicRef':'#n'"),
    ] {
        let tree = format!("{{{draft},{anchor},'items':{{{reference}}}}}");
        let strict = format!("{{{draft},{anchor},'$ref':'tree','maxItems':1}}");
        let parsed = parse_with(&strict, &[("tree", &tree)]).unwrap();
        assert_eq!(parsed.validate(b"[[1]]"), Ok(()));
        assert!(parsed.validate(b"[[1,2]]").is_err());
    }
}

#[test]
fn deep_and_large_payloads_of_ordinary_schemas_pass() {
    let tree = schema(
        "{'anyOf':[{'type':'null'},{'type':'array','maxItems':0},{'type':'array','items':{'$ref':'#'}}]}",
    );
    assert_eq!(tree.validate(nested(127, "null").as_bytes()), Ok(()));
    let list =
        schema("{'uniqueItems':true,'items':{'properties':{'id':{'pattern':'^[a-z0-9]{1,64}$'}}}}");
    let items: Vec<_> = (0..5000)
        .map(|n| json(&format!("{{'id':'{n}'}}")))
        .collect();
    assert_eq!(
        list.validate(format!("[{}]", items.join(",")).as_bytes()),
        Ok(())
    );
}

#[test]
fn branching_that_doubles_at_each_level_ends_quickly() {
    for link in [
        "{'anyOf':[NEXT,NEXT]}",
        "{'oneOf':[NEXT,NEXT]}",
        "{'allOf':[NEXT,NEXT]}",
        "{'anyOf':[NEXT,NEXT],'unevaluatedProperties':false}",
    ] {
        assert!(!refusal(&chain(60, link, "false"), "{'a':1}").is_empty());
    }
    let twice = "{'type':'array','anyOf':[{'items':{'$ref':'#'}},{'items':{'$ref':'#'}}]}";
    assert!(refusal(twice, &nested(100, "1")).contains("anyOf"));
}

#[test]
fn a_schema_or_payload_beyond_a_limit_is_refused_with_the_cause() {
    let wide = format!(
        "{{'items':{{'allOf':[{}true]}}}}",
        "{'type':'integer'},".repeat(1000)
    );
    let deep = chain(60, "{'allOf':[NEXT]}", "{'items':{'$ref':'#'}}");
    for (text, payload, cause) in [
        (
            "{'anyOf':[{'$ref':'#'},{}]}",
            "1",
            "leads back to its own schema",
        ),
        (&chain(100, "{'not':NEXT}", "{}"), "1", "nests more than 64"),
        (
            &chain(5000, "{'items':NEXT}", "{}"),
            "1",
            "chain of more than 500",
        ),
        (
            &wide,
            &format!("[{}1]", "1,".repeat(1000)),
            "too many steps",
        ),
        (&deep, &nested(127, ""), "nested too deeply"),
        (
            "{'pattern':'[ab]*a[ab]{2000}c'}",
            &format!("'{}'", "ab".repeat(50_000)),
            "patterns take too many steps",
        ),
        (
            &format!("{{'pattern':'(?i){}'}}", "[^a]".repeat(200)),
            "'a'",
            "is too large",
        ),
        (
            &chain(
                60,
                "{'anyOf':[NEXT,{}],'unevaluatedProperties':false}",
                "{}",
            ),
            "{}",
            "more than 12 nested",
        ),
        ("{'multipleOf':0}", "1", "not positive"),
    ] {
        let error = refusal(text, payload);
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[test]
fn the_longest_chain_is_compiled_and_dropped_within_the_stack() {
    let starts = (0..490).rev().map(|n| format!("{{'$ref':'#/$defs/d{n}'}}"));
    let starts = format!("'allOf':[{}]", starts.collect::<Vec<_>>().join(","));
    let text = chain(490, "{'prefixItems':[true,NEXT]}", "{}");
    let parsed = schema(&text.replacen("'$ref':'#/$defs/d0'", &starts, 1));
    assert_eq!(parsed.validate(b"[1,[2]]"), Ok(()));
}

#[test]
fn unevaluated_keywords_at_every_level_are_compiled_within_the_stack() {
    let mut link = "{'properties':{'a':NEXT},'items':NEXT}".to_owned();
    for _ in 0..11 {
        link = format!(
            "{{'anyOf':[{link},false],'unevaluatedProperties':false,'unevaluatedItems':false}}"
        );
    }
    assert!(!refusal(&chain(12, &link, "{}"), "{'b':1}").is_empty());
}

#[test]
fn patterns_are_read_as_javascript_or_java_reads_them() {
    let table = r#"
        ^[\w-\.]+@([\w-]+\.)+[\w-]{2,4}$ | a-b.c@x-y.org | é@x.org
        ^\p{L}[\p{L} .-]{0,999}$ | Zoë 山田 | Zoë 2
        ^\p{IsLatin}\p{Script=Greek}\p{Alpha}$ | éλa | éλé
        (?i)^straße é$ | STRAßE É | STRAßE E
        ^[^é]ü{2}.$ | èüü𝐀 | éüü𝐀
        ^[[\]]{,2}\/\_$ | [{,2}/_ | [[/_
        ^[a-z&&[^b]][^]]$ | ac | bc
        ^[^]\cA?\0?\e?[\b]?$ | é | ab
        ^\uD835\uDC00[\u00e0-\u00ff]$ | 𝐀é | 𝐁é
        ^[^\uD800-\uDFFF]+$ | aé | ~
        ^[a-z[A-Z]]+[^[][^[\]]$ | aZ]x | aZ[x
        ^(?=.*[!@[{}]:;]).{3,}$ | ab! | abc
        ^(?:[\uD800-\uDBFF][\uDC00-\uDFFF])[\u0080-\uFFFF]$ | 𝐀𝐁 | a𝐁
        ^\[[^]*\][\101-\132]\s\S$ | [x]A b | [x]a b
        \bcat\b | écat | bobcat
        ^\Q1+1\E\h\d\Z | 1+1 2 | 11 2
        ^(?<year>\d{4})[\s-_]$ | 2026- | 2026a"#;
    let string = |text: &str| serde_json::to_string(&text.replace('~', "")).unwrap();
    for [pattern, good, bad] in rows(table) {
        let pattern = string(pattern);
        let parsed = schema(&format!("{{'pattern':{pattern}}}"));
        assert_eq!(parsed.check_validation(), Ok(()));
        assert!(parsed.compile() < 1 << 20, "{pattern}");
        let verdicts = [good, bad].map(|text| parsed.validate(string(text).as_bytes()).is_ok());
        assert_eq!(verdicts, [true, false], "{pattern}");
    }
    let names = schema(r"{'patternProperties':{'^[\\w-.]+\\b$':{}},'additionalProperties':false}");
    assert_eq!(names.validate(br#"{"a-b.c":1}"#), Ok(()));
    assert!(names.validate(br#"{"a b":1}"#).is_err());
    let many: String = ('一'..).take(200).collect();
    let parsed = schema(&format!("{{'pattern':'^{many}$'}}"));
    assert_eq!(parsed.validate(string(&many).as_bytes()), Ok(()));
    assert!(parsed.validate(string(&many[3..]).as_bytes()).is_err());
}

#[test]
fn check_validation_rejects_a_schema_that_would_refuse_valid_payloads() {
    for (text, cause) in [
        (
            r"{'properties':{'a':{'pattern':'(a)\\1'}}}",
            "linear-time engine",
        ),
        ("{'patternProperties':{'a(?!b)':{}}}", "linear-time engine"),
        (
            r"{'pattern':'\\ud83d[\\ude00-\\ude4f]'}",
            "linear-time engine",
        ),
        ("{'anyOf':[{'$ref':'#'},{}]}", "leads back"),
    ] {
        let error = schema(text).check_validation().unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn many_constant_branches_are_validated_with_one_lookup() {
    let list = |each: &dyn Fn(usize) -> String| Vec::from_iter((0..2000).map(each)).join(",");
    let numbers = list(&|n| n.to_string());
    for items in [
        format!(
            "{{'oneOf':[{}]}}",
            list(&|n| format!("{{'const':{n},'title':'t{n}'}}"))
        ),
        format!(
            "{{'anyOf':[{},{{'type':'null'}}]}}",
            list(&|n| format!("{{'type':'integer','enum':[{n}]}}"))
        ),
        format!("{{'enum':[{numbers}]}}"),
    ] {
        let parsed = schema(&format!("{{'items':{items}}}"));
        assert_eq!(
            parsed.validate(format!("[{numbers},7.0]").as_bytes()),
            Ok(())
        );
        for bad in ["[2000]", "[\"1\"]", "[1.5]"] {
            assert!(parsed.validate(bad.as_bytes()).is_err(), "{bad}");
        }
    }
    let twice = schema("{'oneOf':[{'const':1},{'const':2},{'const':1},{'const':3},{'minimum':3}]}");
    let verdicts = ["1", "2", "3", "4"].map(|payload| twice.validate(payload.as_bytes()).is_ok());
    assert_eq!(verdicts, [false, true, false, true]);
}
