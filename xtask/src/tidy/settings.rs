//! Checks that the product names a setting only through `chronik_config::name`, so that a misspelt name cannot compile.

use super::code::product_code;
use super::{Finding, SourceFile};
use std::collections::BTreeSet;

const ROWS: &str = "crates/chronik-config/src/rows/";

/// The table itself, the test tools, and the files about a Kafka client's properties, which share some names.
const EXEMPT: &[&str] = &[
    "crates/chronik-config/",
    "crates/chronik-settings/src/reference.rs",
    "crates/chronik-accept/",
    "crates/chronik-sim/",
    "crates/chronik-testkit/",
    "crates/chronik-cli/src/connection/client_properties",
    "crates/chronik-cli/src/connection/tls.rs",
    "crates/chronik-cli/src/user/client_settings.rs",
];

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let rows = files.iter().filter(|file| file.path.starts_with(ROWS));
    let assigned = rows.flat_map(|file| file.text.split(" =").skip(1));
    let names = assigned.filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next());
    let names: BTreeSet<_> = names.filter(|name| name.contains('.')).collect();
    let is_product = |file: &&SourceFile| {
        let is_exempt = EXEMPT.iter().any(|start| file.path.starts_with(start))
            || file.path.ends_with("/testing.rs");
        file.is_rust() && file.crate_name().is_some() && !file.is_test() && !is_exempt
    };
    let mut findings = Vec::new();
    for file in files.iter().filter(is_product) {
        let literal = |line: &str| {
            line.split('"')
                .skip(1)
                .step_by(2)
                .find_map(|text| names.get(text))
        };
        if !file.text.lines().any(|line| literal(line).is_some()) {
            continue;
        }
        // A literal alone on its line is followed by a comma, so only comments and tests are blank in the code.
        let code = product_code(&file.text);
        for (number, (line, code)) in (1..).zip(file.text.lines().zip(code.lines())) {
            findings.extend(
                literal(line)
                    .filter(|_| !code.trim().is_empty())
                    .map(|name| Finding {
                        path: file.path.clone(),
                        line: number,
                        what: format!("name the setting {name} through chronik_config::name"),
                    }),
            );
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_refused_as_a_literal_in_the_product_but_not_in_its_tests() {
        let file = |path: &str, text: &str| SourceFile {
            path: path.to_owned(),
            text: text.to_owned(),
        };
        let code =
            "get(\"a.b\");\nget(\"a.c\");\n#[cfg(test)]\nmod tests {\n    get(\"a.b\");\n}\n";
        let rows = file(
            &format!("{ROWS}topics.rs"),
            "Topic A_B = \"a.b\": bool = boolean(),",
        );
        let findings = check(&[rows, file("crates/chronik-server/src/a.rs", code)]);
        assert_eq!(
            findings
                .iter()
                .map(|finding| finding.line)
                .collect::<Vec<_>>(),
            [1]
        );
    }
}
