//! Java properties files, read as `java.util.Properties` reads them.

use std::collections::BTreeMap;

/// Parses a properties file. Supports comments, `=`, `:` or white space after the name, continued lines, escapes, and
/// any line ending. The last value of a name wins. Values are trimmed, as in Kafka.
pub(crate) fn parse(text: &str) -> BTreeMap<String, String> {
    let mut given = BTreeMap::new();
    // Remove byte order marks everywhere, not only at the start, because concatenated files can have one in the middle.
    let text = text.replace("\r\n", "\n").replace('\u{feff}', "");
    let mut lines = text.split(['\n', '\r']).map(str::trim_start);
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = line.to_owned();
        while continues(&logical) {
            logical.pop();
            logical += lines.next().unwrap_or_default();
        }
        let (name, rest) = logical.split_at(name_length(&logical));
        let rest = rest.trim_start();
        let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
        given.insert(unescape(name), unescape(rest).trim().to_owned());
    }
    given
}

/// Parses one value as [`parse`] does, except that a line break without a backslash is kept.
pub(crate) fn parse_value(text: &str) -> String {
    let mut joined = String::new();
    let mut is_continued = false;
    for line in text.lines() {
        joined += if is_continued {
            line.trim_start()
        } else {
            line
        };
        is_continued = continues(line);
        if is_continued {
            joined.pop();
        } else {
            joined.push('\n');
        }
    }
    unescape(&joined).trim().to_owned()
}

/// Whether a line ends with a backslash that is not escaped itself.
fn continues(line: &str) -> bool {
    line.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1
}

/// Rejects a PEM value whose lines are not continued with a backslash. Otherwise its lines, which may be a private key,
/// would be printed as unknown setting names.
pub(crate) fn check_pem_values<'a>(
    mut names: impl Iterator<Item = &'a String>,
) -> Result<(), String> {
    if names.any(|name| name.starts_with("-----")) {
        Err("every line of a PEM value but the last must end with a backslash".to_owned())
    } else {
        Ok(())
    }
}

fn name_length(line: &str) -> usize {
    let mut is_escaped = false;
    for (index, c) in line.char_indices() {
        if !is_escaped && (matches!(c, '=' | ':') || c.is_whitespace()) {
            return index;
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    line.len()
}

fn unescape(text: &str) -> String {
    // Collect UTF-16 code units instead of characters, because a `\u` escape is one code unit and a character may need
    // two of them.
    let mut units = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let plain = match c {
            '\\' => match chars.next() {
                Some('n') => '\n',
                Some('t') => '\t',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some('u') => {
                    let digits: String = chars.by_ref().take(4).collect();
                    units.push(u16::from_str_radix(&digits, 16).unwrap_or(0xfffd));
                    continue;
                }
                Some(other) => other,
                None => break,
            },
            c => c,
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_are_read_as_java_reads_them() {
        let text =
            "# c\n! c\n\na=1\n b : two words \nc three\nd=x,\\\n  y\ne=\\u0041\\=b\nf\na=2\n";
        let read: Vec<_> = parse(text).into_iter().collect();
        let expected = [
            ("a", "2"),
            ("b", "two words"),
            ("c", "three"),
            ("d", "x,y"),
            ("e", "A=b"),
            ("f", ""),
        ];
        assert_eq!(
            read,
            expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
        );
    }

    #[test]
    fn a_byte_order_mark_and_any_line_end_lose_no_setting() {
        let plain = parse("a=1\nb=x,y\nc=2\n");
        assert_eq!(parse("\u{feff}a=1\r\nb=x,\\\r\n y\r\nc=2"), plain);
        assert_eq!(parse("# note\ra=1\rb=x,\\\r y\rc=2\r"), plain);
    }

    #[test]
    fn escapes_work_in_names_and_before_a_continuation() {
        let read = parse("a\\:b=x\\\\\\\n y\nc=\\ud83d\\ude00\n");
        assert_eq!(read["a:b"], "x\\y");
        assert_eq!(read["c"], "\u{1f600}");
    }
}
