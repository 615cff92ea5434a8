//! Formats a distinguished name as Java's `X500Principal::getName` does (RFC 2253), because Kafka uses that text in
//! principals and therefore in ACLs.

use data_encoding::HEXLOWER;

use crate::der::{self, Der, Element, SET};

/// The attributes that Java writes by name. It writes all others as an OID and hexadecimal DER.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The attributes of each relative name, in the order of the encoding.
fn parse(name: &[u8]) -> der::Result<Vec<Vec<(String, Element<'_>)>>> {
    let mut name = Der(name);
    let mut parts = Vec::new();
    while !name.is_empty() {
        let mut set = name.enter(SET)?;
        let mut attributes = Vec::new();
        while !set.is_empty() {
            let mut attribute = set.sequence()?;
            attributes.push((attribute.oid()?, attribute.any()?));
        }
        parts.push(attributes);
    }
    Ok(parts)
}

/// The text of an encoded name.
pub(crate) fn format(name: &[u8]) -> der::Result<String> {
    let parts = parse(name)?;
    let parts = parts.iter().rev().map(|attributes| {
        let attributes = attributes.iter().map(|(oid, value)| attribute(oid, *value));
        attributes.collect::<Vec<_>>().join("+")
    });
    Ok(parts.collect::<Vec<_>>().join(","))
}

/// The most specific common name.
pub(crate) fn common_name(name: &[u8]) -> Option<String> {
    let mut attributes = parse(name).ok()?.into_iter().flatten();
    string(attributes.rfind(|(oid, _)| oid == KEYWORDS[0].0)?.1)
}

fn attribute(oid: &str, value: Element<'_>) -> String {
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid);
    let keyword = keyword.map(|(_, keyword)| *keyword);
    match keyword.zip(string(value)) {
        Some((keyword, text)) => format!("{keyword}={}", escape(&text)),
        None => format!(
            "{}=#{}",
            keyword.unwrap_or(oid),
            HEXLOWER.encode(value.encoded)
        ),
    }
}

/// Decodes a string value. Returns `None` for other types and for invalid text, so that two different names are never
/// formatted the same.
fn string(value: Element<'_>) -> Option<String> {
    match value.tag {
        // UTF8String, PrintableString, IA5String and GeneralString.
        0x0c | 0x13 | 0x16 | 0x1b => String::from_utf8(value.content.to_vec()).ok(),
        // T61String.
        0x14 => Some(value.content.iter().copied().map(char::from).collect()),
        // BMPString.
        0x1e => {
            let (units, []) = value.content.as_chunks::<2>() else {
                return None;
            };
            let units: Vec<_> = units.iter().copied().map(u16::from_be_bytes).collect();
            String::from_utf16(&units).ok()
        }
        _ => None,
    }
}

fn escape(text: &str) -> String {
    const BLANK: [char; 2] = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(BLANK).len()..text.trim_end_matches(BLANK).len();
    let mut escaped = String::new();
    for (index, c) in text.char_indices() {
        match c {
            '\0' => escaped += "\\00",
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&index) => escaped.extend(['\\', c]),
            _ => escaped.push(c),
        }
    }
    escaped
}
