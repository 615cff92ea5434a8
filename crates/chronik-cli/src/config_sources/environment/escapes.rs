//! Decides whether the backslashes in a `KAFKA_*` value are escapes of a properties file.
//!
//! Kafka's image writes its variables into a properties file, so its users end a continued line with a backslash and
//! write a literal backslash as two. A value that makes sense without unescaping is left unchanged, so a password or a
//! path is taken literally. For the password of a key store or trust store, `chronik-tls` tries both the literal and
//! the unescaped form.

use chronik_settings::sasl::is_jaas_entry;
use chronik_settings::{Kind, Setting};

use crate::config_sources::properties;

/// Whether the value of a setting was written for a properties file.
pub(super) fn is_escaped(name: &str, value: &str) -> bool {
    let row = Setting::find(name);
    let name = row.map_or(name, |row| row.name);
    if name == "sasl.jaas.config" {
        return !is_jaas_entry(value) && is_jaas_entry(&properties::parse_value(value));
    }
    let mut lines = value.trim_end().lines().rev().skip(1);
    if lines.any(properties::continues) {
        return true;
    }
    let any = |is_so: fn(&Run<'_>) -> bool| runs(value).any(|run| is_so(&run));
    // Mapping rules and `super.users` use backslashes in their own syntax. They count as escaped only if some
    // backslashes look like properties escapes and there is no other single backslash, which would show that the user
    // did not double backslashes.
    match (name, row.map(|row| row.kind)) {
        ("ssl.principal.mapping.rules", _) => {
            any(|run| run.is_in_pattern() && run.is_doubled_in_pattern())
                && !any(|run| run.count == 1 && !run.precedes(":="))
        }
        ("super.users", _) => {
            any(|run| run.is_escape_in_principal())
                && !any(|run| run.count == 1 && !run.is_escape_in_principal() && !run.precedes("="))
        }
        (_, Some(Kind::Password | Kind::Secret | Kind::Path)) => false,
        _ => runs(value).all(|run| run.count == 1 && (run.precedes(":=, ") || run.is_unicode())),
    }
}

/// Consecutive backslashes, and the text around them.
struct Run<'a> {
    before: &'a str,
    count: usize,
    after: &'a str,
}

fn runs(value: &str) -> impl Iterator<Item = Run<'_>> {
    value.match_indices('\\').filter_map(|(index, _)| {
        let (before, rest) = value.split_at(index);
        let after = rest.trim_start_matches('\\');
        (!before.ends_with('\\')).then_some(Run {
            before,
            count: rest.len() - after.len(),
            after,
        })
    })
}

impl Run<'_> {
    fn precedes(&self, characters: &str) -> bool {
        self.after.starts_with(|c| characters.contains(c))
    }

    fn is_unicode(&self) -> bool {
        let digits = self.after.strip_prefix('u').and_then(|rest| rest.get(..4));
        digits.is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
    }

    /// Whether the backslashes come before the slash that ends the pattern of a mapping rule.
    fn is_in_pattern(&self) -> bool {
        let rule = self.before.rsplit("RULE:").next().unwrap_or_default();
        !rule.replace("\\/", "").contains('/')
    }

    /// Whether these backslashes in a regular expression were doubled for a properties file. Without unescaping, `\\`
    /// matches a backslash, and a certificate subject has a backslash only before a few special characters. So `\\w`,
    /// for example, must have been meant as `\w`.
    fn is_doubled_in_pattern(&self) -> bool {
        match self.count {
            // `\\.` at the end of an alternative, as in `(\\.|[^,])`, is the usual pattern for any escaped character,
            // so it does not count as doubled.
            2 if self.precedes(".") => !self.after[1..].starts_with(['|', ')']),
            2 => self.precedes("wWdDsSbBpP/-@"),
            4 => self.precedes(","),
            _ => false,
        }
    }

    /// Whether these backslashes in a principal are a properties-file escape. Without unescaping, `\\` in a certificate
    /// subject is an escaped backslash. It counts as doubled if the text after it could not follow an escaped backslash
    /// in a valid subject.
    fn is_escape_in_principal(&self) -> bool {
        let principal = self.before.rsplit(';').next().unwrap_or_default();
        match self.count {
            1 if self.precedes(":") => !principal.contains(':'),
            1 if self.precedes("=") => !principal.contains('='),
            1 => self.is_unicode(),
            2 if self.precedes(",+") => {
                let next = self.after[1..].split([',', ';']).next();
                next.is_some_and(|next| next.starts_with(' ') || !next.contains('='))
            }
            2 => self.precedes("=\"<>#"),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JAAS: &str = "listener.name.sasl_ssl.plain.sasl.jaas.config";
    const RULES: &str = "ssl.principal.mapping.rules";

    #[test]
    fn a_value_that_was_written_for_the_image_is_read_as_kafka_reads_it() {
        for (name, value, meant) in [
            (
                JAAS,
                "a.B required \\\nuser_a=\"x\";\n",
                r#"a.B required user_a="x";"#,
            ),
            (
                JAAS,
                r#"a.B required \ user_a="x";"#,
                r#"a.B required  user_a="x";"#,
            ),
            (
                JAAS,
                r#"a.B required user_a=\"x\";"#,
                r#"a.B required user_a="x";"#,
            ),
            (
                RULES,
                r"RULE:^CN=(\\w+)$/$1/,DEFAULT",
                r"RULE:^CN=(\w+)$/$1/,DEFAULT",
            ),
            (
                RULES,
                r"RULE:^CN=(.*)\\.org$/$1/",
                r"RULE:^CN=(.*)\.org$/$1/",
            ),
            (
                RULES,
                r"RULE:^CN=(.*),O=a\\\\,b$/$1/",
                r"RULE:^CN=(.*),O=a\\,b$/$1/",
            ),
            (RULES, "RULE:a/b/, \\\r\n  DEFAULT", "RULE:a/b/, DEFAULT"),
            (
                "super.users",
                r"User:CN=a,O=A\\, Inc.",
                r"User:CN=a,O=A\, Inc.",
            ),
            ("super.users", r"User:a;User\:CN\=b", "User:a;User:CN=b"),
            ("super.users", r"User:K\u00f6ln", "User:Köln"),
            ("listeners", r"A\://\:9092", "A://:9092"),
            ("listeners", "A://:1,\\\n  B://:2\n", "A://:1,B://:2"),
            (
                "ssl.keystore.key",
                "-----BEGIN \\\nMII \\\n-----END",
                "-----BEGIN MII -----END",
            ),
        ] {
            assert!(is_escaped(name, value), "{value}");
            assert_eq!(properties::parse_value(value), meant);
        }
    }

    #[test]
    fn a_value_that_makes_sense_literally_is_not_unescaped() {
        for (name, value) in [
            ("ssl.keystore.password", r"a\b\\c\=d\u0041"),
            ("ssl.key.password", "ends\\\n"),
            ("delegation.token.secret.key", r"a\:b"),
            ("log.dirs", r"C\:data"),
            ("broker.rack", r"dc\north"),
            (JAAS, r#"a.B required user_a="x\\y\"z";"#),
            (RULES, r"RULE:^CN=(\w+)\.org$/$1/"),
            (RULES, r"RULE:^CN=(.*)\\, (.*)$/$2/"),
            (RULES, r"RULE:^CN=(.*)$/corp\\sales-$1/"),
            (RULES, r"RULE:^CN=(\w+)\\-$/$1/"),
            ("super.users", r"User:O=A\, Inc.;User:K\u00f6ln"),
            (RULES, r"RULE:^CN=((?:\\.|[^,\\])+).*$/DOMAIN\\$1/"),
            (
                "super.users",
                r"User:CN=a,O=A\, Inc.;User:CN=x\=y;User:DOMAIN\user",
            ),
            ("super.users", r"User:CN=DOMAIN\\user;User:CN=a\\,O=b"),
        ] {
            assert!(!is_escaped(name, value), "{value}");
        }
    }
}
