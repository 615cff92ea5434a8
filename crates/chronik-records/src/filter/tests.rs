//! Tests which records a filter matches, and how syntax errors are reported.

use chronik_protocol::RecordHeader;

use super::*;

const ORDER: &str = r#"{
  "id": 9007199254740993, "status": "PAID", "total": 120.50, "price": "19.90", "zip": "01234", "paid": true,
  "note": null, "first name": "J\u00fcrgen", "na\u006de": "x", "order": 1, "not": {"a": 1},
  "customer": {"id": 42, "tags": ["new", "eu"]}, "items": [{"sku": "A", "n": 1}, {"sku": "B", "n": 3}],
  "at": "2026-11-21T10:00:00Z"
}"#;

fn matches(text: &str, record: &Record<'_>) -> bool {
    Filter::parse(text, 60_000).unwrap().matches(record)
}

#[test]
fn conditions_compare_fields_exactly() {
    let record = Record::with_value(ORDER);
    for text in [
        "",
        r#"status = "PAID" and total > 100"#,
        "status=='PAID'&&total>=120.5",
        "id = 9007199254740993 and id > 9007199254740992 and id != 9007199254740992",
        r#"id = "9007199254740993" and price < 20 and total > "99""#,
        r#"customer.id = 42 and .customer["id"] <= 42 and $.customer.id in (1, 42) and $value.order = 1"#,
        r#"items.sku = "B" and items[0].sku = "A" and items[*].n > 2 and customer.tags[*] = "eu""#,
        r#""first name" = "Jürgen" and "first name" contains "JÜR" and name = "x" and not.a = 1"#,
        "paid = true and note = null and note exists and status != null and gone not exists",
        r#"at >= "2026-11-21" and at < "2026-11-22" and status not in ("OPEN", null)"#,
        "order = 1 or order = 2 and order = 3",
        "NOT (order = 2 OR order = 3) AND !gone = 1",
    ] {
        assert!(matches(text, &record), "{text}");
    }
    for text in [
        r#"status = "paid""#,
        "id = 9007199254740992",
        "zip = 1234",
        "status > 1",
        "gone != 1",
        "gone = null",
        "note < 1",
        r#"items[1].sku = "A""#,
        "status.inner exists",
        "(order = 1 or order = 2) and order = 3",
    ] {
        assert!(!matches(text, &record), "{text}");
    }
}

#[test]
fn the_other_parts_of_a_record_are_fields() {
    let header = |key: &'static str, value: &'static [u8]| RecordHeader {
        key: key.into(),
        value: Some(value.into()),
    };
    let headers = [
        header("dlq.topic", b"orders"),
        header("try", &[0, 0, 0, 3]),
        header("try", b"4"),
        header("why", br#"{"code":7}"#),
    ];
    let key = i64::MAX.to_be_bytes();
    let record = Record {
        partition: 2,
        offset: 5,
        timestamp_ms: 1000,
        key: Some(&key),
        headers: &headers,
        ..Record::default()
    };
    for text in [
        "$key = 9223372036854775807 and $value = null and $partition = 2 and $offset < 6",
        r#"$headers.dlq.topic = "orders" and $headers.try = 3 and $headers.try = 4 and $headers."why".code = 7"#,
        r#"$timestamp = 1000 and $timestamp > "1970-01-01" and $timestamp > "-1m""#,
    ] {
        assert!(matches(text, &record), "{text}");
    }
}

#[test]
fn any_value_can_be_filtered_without_deep_recursion() {
    let deep = format!("{}{}", "[".repeat(200_000), "]".repeat(200_000));
    for value in ["", "text", "7", "\"a\"", "{", r#"{"a":"\ud800"}"#, &deep] {
        assert!(!matches("a = 1", &Record::with_value(value)));
    }
    for value in [
        format!(r#"{{"deep":{deep},"a":1}}"#),
        "\u{feff} {\"a\":1}".to_owned(),
        r#"{"a":1,"cut":"#.to_owned(),
    ] {
        assert!(matches("a = 1", &Record::with_value(&value)));
    }
}

#[test]
fn fields_that_no_record_has_are_reported_as_missing() {
    let mut filter = Filter::parse("stauts = 1 or stauts = 2 and total = 0", 0).unwrap();
    assert!(!filter.matches(&Record::with_value(ORDER)));
    assert_eq!(filter.missing_fields(), ["stauts"]);
}

#[test]
fn a_mistake_is_reported_with_its_position_and_remedy() {
    for (text, position, message) in [
        ("größe = PAID", 9, r#"text needs quotes: "PAID""#),
        ("status", 7, "but the text ends"),
        (r#""status": "PAID""#, 9, "expected =, !="),
        (r#"a = "open"#, 5, "no closing \""),
        ("a = \u{201c}x\u{201d}", 5, "typographic quote"),
        (r#"a = "C:\x""#, 5, "invalid escape"),
        ("a = 1 b = 2", 7, "expected `and`, `or`"),
        ("a = 1 and", 10, "expected a field"),
        ("(a = 1", 7, "closing parenthesis"),
        ("a. = 1", 3, "a name after the dot"),
        ("a[-1] = 1", 3, "an index from 0"),
        ("$kye = 1", 1, "$key"),
        ("$headers = 1", 9, "a header's name"),
        ("a < null", 5, "null can only"),
        ("a in 1", 6, "a list in parentheses"),
        (r#"$timestamp > "noon""#, 14, "not a valid time"),
        (&"(".repeat(5000), 34, "at most 32 deep"),
        (&"a=1 or ".repeat(33), 225, "at most 32 conditions"),
        (
            &format!("a in ({})", "1,".repeat(300)),
            519,
            "at most 256 values",
        ),
        (&format!("{}a = 1", "a.".repeat(16)), 1, "at most 16 levels"),
        (&" ".repeat(9000), 1, "longer than 8192 bytes"),
    ] {
        let error = Filter::parse(text, 0).unwrap_err();
        assert!(
            error.position == position && error.message.contains(message),
            "{text}: {error}"
        );
    }
}

#[test]
fn no_substring_of_a_filter_makes_the_parser_panic() {
    let text = r#"not (é."ü\"" [0] >= -1.5e3 or $headers['x'][*] in ('a', null)) && .[] contains "\u00fc""#;
    let bounds: Vec<_> = text.char_indices().map(|(at, _)| at).collect();
    for (index, start) in bounds.iter().enumerate() {
        for end in &bounds[index..] {
            let part = &text[*start..*end];
            if let Err(error) = Filter::parse(part, 0) {
                assert!(
                    error.position <= part.chars().count() + 1,
                    "{part}: {error}"
                );
            }
        }
    }
}
