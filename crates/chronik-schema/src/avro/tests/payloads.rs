//! Payloads with known bytes, errors and limits.

use super::{assert_refused, field, quoted, record, schema};

fn logical(base: &str, name: &str) -> String {
    format!("{{'type':'{base}','logicalType':'{name}'}}")
}

const PRICE: &str = "{'type':'bytes','logicalType':'decimal','precision':5,'scale':2}";

#[track_caller]
fn assert_both_ways(text: &str, json: &str, payload: &[u8]) {
    let schema = schema(text);
    assert_eq!(schema.decode(payload), Ok(quoted(json)), "{text}");
    assert_eq!(
        schema.encode(&quoted(json), None).as_deref(),
        Ok(payload),
        "{text}"
    );
}

#[test]
fn plain_values_have_the_encoding_of_the_specification() {
    assert_both_ways("'null'", "null", b"");
    assert_both_ways("'int'", "-65", b"\x81\x01");
    assert_both_ways(
        "'long'",
        "-9223372036854775808",
        b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    );
    assert_both_ways("'float'", "0.1", &0.1_f32.to_le_bytes());
    assert_both_ways("'float'", "'-Infinity'", &f32::NEG_INFINITY.to_le_bytes());
    assert_both_ways("'double'", "'NaN'", &f64::NAN.to_le_bytes());
    assert_both_ways(
        "'double'",
        "1.7976931348623157e308",
        &f64::MAX.to_le_bytes(),
    );
    assert_both_ways("'string'", r"'é\n'", b"\x06\xc3\xa9\n");
    assert_both_ways(
        "{'type':'array','items':'boolean'}",
        "[true,false]",
        b"\x04\x01\0\0",
    );
    assert_both_ways(
        "{'type':'map','values':'bytes'}",
        "{'k':'/w=='}",
        b"\x02\x02k\x02\xff\0",
    );
    assert_both_ways(
        "{'type':'enum','name':'E','symbols':['A','B']}",
        "'B'",
        b"\x02",
    );
    let blocks = schema("{'type':'array','items':'int'}").decode(b"\x03\x04\x02\x04\x02\x06\0");
    assert_eq!(blocks.unwrap(), "[1,2,3]");
}

#[test]
fn top_level_bytes_have_no_length() {
    assert_both_ways("'bytes'", "'YWJj'", b"abc");
    assert_both_ways(PRICE, "-1.29", b"\xff\x7f");
    assert_both_ways("['bytes']", "'YWJj'", b"\0\x06abc");
}

#[test]
fn logical_types_are_exact() {
    for (base, name, json, value) in [
        ("int", "date", "'1969-12-31'", -1),
        ("int", "date", "2147483647", i32::MAX.into()),
        ("int", "time-millis", "'01:00:00.001'", 3_600_001),
        ("int", "time-millis", "86400000", 86_400_000),
        ("long", "time-micros", "'00:00:00.000000'", 0),
        ("long", "timestamp-millis", "'1969-12-31T23:59:59.999Z'", -1),
        ("long", "timestamp-millis", "9223372036854775807", i64::MAX),
        (
            "long",
            "timestamp-micros",
            "'2001-09-09T01:46:40.000001Z'",
            1_000_000_000_000_001,
        ),
        (
            "long",
            "timestamp-nanos",
            "'1677-09-21T00:12:43.145224192Z'",
            i64::MIN,
        ),
        (
            "long",
            "local-timestamp-millis",
            "'1970-01-01T00:00:01.000'",
            1000,
        ),
        ("long", "date", "3", 3),
    ] {
        let payload = schema("'long'").encode(&value.to_string(), None).unwrap();
        assert_both_ways(&logical(base, name), json, &payload);
    }
    let fixed = |size: u8, rest: &str| {
        format!("{{'type':'fixed','name':'F','size':{size},'logicalType':{rest}}}")
    };
    let wide = fixed(20, "'decimal','precision':45,'scale':3");
    let two_to_the_128 = [&[0, 0, 0, 1][..], &[0; 16]].concat();
    assert_both_ways(
        &wide,
        "340282366920938463463374607431768211.456",
        &two_to_the_128,
    );
    assert_both_ways(&wide, "-0.001", &[0xff; 20]);
    assert_both_ways(&field(PRICE), "{'a':0.00}", b"\x02\0");
    assert_both_ways(&field(PRICE), "{'a':-1.28}", b"\x02\x80");
    let big = field(&logical("bytes", "big-decimal"));
    assert_both_ways(&big, "{'a':1.20}", b"\x06\x02\x78\x04");
    assert_both_ways(&big, "{'a':'1e400'}", b"\x08\x02\x01\x9f\x06");
    assert_both_ways(
        &fixed(16, "'uuid'"),
        "'abababab-abab-abab-abab-abababababab'",
        &[0xab; 16],
    );
    assert_both_ways(
        &fixed(12, "'duration'"),
        "'P1M2DT0.003S'",
        b"\x01\0\0\0\x02\0\0\0\x03\0\0\0",
    );
}

#[test]
fn encoding_takes_other_spellings_and_fills_in_defaults() {
    let timestamp = logical("long", "timestamp-millis");
    let duration = "{'type':'fixed','name':'D','size':12,'logicalType':'duration'}";
    let inner = record(
        "In",
        r"{'name':'b','type':'bytes','default':'\u00ff'},{'name':'c','type':['null','int']}",
    );
    for (text, json, decoded) in [
        (PRICE, "'1.5'", "1.50"),
        (PRICE, "1200e-3", "1.20"),
        (&timestamp, "1", "'1970-01-01T00:00:00.001Z'"),
        (
            &timestamp,
            "'1970-01-01T02:00:00+02:00'",
            "'1970-01-01T00:00:00.000Z'",
        ),
        (duration, "'P1Y1WT1M'", "'P12M7DT60.000S'"),
        ("['null','double']", "{'double':2}", "2.0"),
        (
            &field(&format!("{inner},'default':{{'c':7}}")),
            "{}",
            "{'a':{'b':'/w==','c':7}}",
        ),
        (
            &field(&format!(r"{PRICE},'default':'\u0001'")),
            "{}",
            "{'a':0.01}",
        ),
    ] {
        let schema = schema(text);
        let payload = schema.encode(&quoted(json), None).unwrap();
        assert_eq!(schema.decode(&payload), Ok(quoted(decoded)));
    }
}

#[test]
fn a_union_is_wrapped_only_where_its_value_would_select_another_branch() {
    assert_both_ways("['null','string']", "'x'", b"\x02\x02x");
    assert_both_ways("['int','long']", "{'long':1}", b"\x02\x02");
    assert_both_ways("['int','long']", "4294967296", b"\x02\x80\x80\x80\x80\x20");
    assert_both_ways("['double','long']", "1", b"\x02\x02");
    let double = |value: f64| [&[2][..], &value.to_le_bytes()].concat();
    assert_both_ways(
        "['float','double']",
        "0.123456789012",
        &double(0.123456789012),
    );
    assert_both_ways("['float','double']", "{'double':0.5}", &double(0.5));
    let map = "['null',{'type':'map','values':'int'}]";
    assert_both_ways(map, "{'k':1}", b"\x02\x02\x02k\x02\0");
    assert_both_ways(map, "{'map':{'map':1}}", b"\x02\x02\x06map\x02\0");
    let with = |name, key| record(name, &format!("{{'name':'{key}','type':'int'}}"));
    let events = format!(
        "[{},{},{}]",
        with("n.A", "x"),
        with("n.B", "y"),
        with("n.C", "x")
    );
    assert_both_ways(&events, "{'y':1}", b"\x02\x02");
    assert_both_ways(&events, "{'n.C':{'x':1}}", b"\x04\x02");
}

#[test]
fn an_encoding_error_names_the_path_and_what_was_expected() {
    let line = record("Line", &format!("{{'name':'price','type':{PRICE}}}"));
    let order = field(&format!("['null',{{'type':'array','items':{line}}}]"));
    let timestamp = logical("long", "timestamp-millis");
    for (text, json, cause) in [
        (
            order.as_str(),
            "{'a':[{'price':1},{'price':0.001}]}",
            "at a[1].price: expected a decimal with at most 3 digits before the point and 2 after it, but found 0.001",
        ),
        (&order, "{'a':[{'price':1000}]}", "at most 3 digits"),
        (
            &order,
            "{'a':[{'prize':1}]}",
            "at a[0].prize: the record Line has no such field; its fields are [price]",
        ),
        (
            &order,
            "{}",
            "at a: the field is missing and has no default",
        ),
        (&order, "[]", "expected an object for the record R"),
        (PRICE, "'1e2000000000'", "expected a decimal"),
        ("'int'", "2147483648", "expected an int"),
        ("'long'", "1.5", "expected a long"),
        ("'float'", "1e39", "expected a float"),
        ("['int','string']", "true", "the union [int, string]"),
        (
            &timestamp,
            "'2024-01-01T00:00:00.0001Z'",
            "in whole milliseconds",
        ),
        (&timestamp, "'2024-01-01T00:00:00'", "expected a timestamp"),
        (&logical("string", "uuid"), "'abc'", "expected a UUID"),
    ] {
        assert_refused(schema(text).encode(&quoted(json), None), cause);
    }
}

#[test]
fn a_damaged_payload_is_refused_with_its_path() {
    let ints = "{'type':'array','items':'int'}";
    for (text, payload, cause) in [
        ("'string'", &b"\x08ab"[..], "at a: the payload ends early"),
        ("'string'", b"\x01", "the length -1 is negative"),
        ("'string'", b"\x02\xff", "not valid UTF-8"),
        ("'boolean'", b"\x02", "not a boolean"),
        ("'int'", b"\x80\x80\x80\x80\x20", "out of range for an int"),
        ("'long'", &[0xff; 11], "more than 64 bits"),
        ("'int'", b"\0\0", "goes on after the value"),
        ("['null','int']", b"\x04", "none of the 2 branches"),
        (ints, b"\x04\x02", "at a[1]: the payload ends early"),
        (ints, b"\x01\x06\x02\0", "declares 3 bytes"),
    ] {
        let schema = schema(&field(text));
        assert_refused(schema.validate(payload), cause);
        assert_refused(schema.decode(payload), cause);
    }
}

#[test]
fn a_value_that_breaks_its_logical_type_is_invalid_but_shown() {
    assert_refused(
        schema(PRICE).validate(b"\x01\x86\xa0"),
        "more than 5 digits",
    );
    assert_eq!(schema(PRICE).decode(b"\x01\x86\xa0").unwrap(), "1000.00");
    let uuid = schema(&logical("string", "uuid"));
    assert_refused(uuid.validate(b"\x02x"), "not a UUID");
    assert_eq!(uuid.decode(b"\x02x").unwrap(), "\"x\"");
}

#[test]
fn the_cost_of_a_payload_is_bounded_by_its_size() {
    let list = schema(&field("['null','R']"));
    let nodes = |count| [vec![2; count], vec![0]].concat();
    let json = list.decode(&nodes(99)).unwrap();
    assert_eq!(list.encode(&json, None), Ok(nodes(99)));
    assert_refused(list.validate(&nodes(100_000)), "more than 100 levels");
    assert_refused(schema(&field("'R'")).decode(b""), "more than 100 levels");

    let nulls = schema("{'type':'array','items':'null'}");
    let huge_count = b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f\0";
    assert_refused(nulls.validate(huge_count), "more than 2048 values");

    // Each record type contains the previous one twice, and its encoding takes no bytes.
    let doubling = (1..=30).fold(record("T0", ""), |inner, n| {
        let again = format!("{{'name':'b','type':'T{}','default':{{}}}}", n - 1);
        record(
            &format!("T{n}"),
            &format!("{{'name':'a','type':{inner},'default':{{}}}},{again}"),
        )
    });
    let doubling = schema(&doubling);
    assert_refused(doubling.check_new(), "too complex");
    assert_refused(doubling.decode(b""), "more than 2048 values");
    assert_refused(doubling.encode("{}", None), "too large");

    let long_name = record(
        "R",
        &format!("{{'name':'{}','type':'null'}}", "x".repeat(4000)),
    );
    let repeated = schema(&format!("{{'type':'array','items':{long_name}}}"));
    assert_refused(repeated.decode(b"\xfe\x0b\0"), "bytes as JSON");
    assert_refused(schema(PRICE).decode(&[1; 100_000]), "more than 1232 digits");
}
