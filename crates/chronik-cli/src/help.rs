//! The top-level `--help` text: a suggested first command, followed by all commands grouped by task.

use clap::Command;

const FIRST_STEP: &str = "\
First step:
  chronik start --dev --demo    runs a temporary node with sample data, and prints what to try next
";

const GROUPS: [(&str, &[&str]); 8] = [
    ("Run a node", &["start", "health", "node", "config", "log"]),
    (
        "Work with records",
        &[
            "topic", "produce", "consume", "work", "group", "schema", "table", "txn",
        ],
    ),
    (
        "Operate a cluster",
        &["cluster", "alerts", "client", "apply", "diff", "export"],
    ),
    ("Protect and move data", &["backup", "undo", "migrate"]),
    (
        "Secure a cluster",
        &["security", "tls", "user", "acl", "quota"],
    ),
    ("Connect to a cluster", &["profile", "login", "logout"]),
    ("Test a cluster", &["bench", "verify"]),
    (
        "Other",
        &["docs", "version", "completions", "man", "kubernetes"],
    ),
];

/// Makes the help of `root` list its subcommands in groups. The groups are written into the help template, because clap
/// supports only one heading for subcommands.
pub(crate) fn grouped(root: Command) -> Command {
    let mut template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{FIRST_STEP}");
    for (heading, names) in GROUPS {
        template += &format!("\n{heading}:\n");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().cloned().unwrap_or_default();
            template += &format!("  {:<11}  {about}\n", command.get_name());
        }
    }
    root.help_template(
        template
            + "\n`chronik COMMAND --help` describes a command, and `chronik docs WORDS` searches the manual.\n\n\
               Options:\n{options}{after-help}",
    )
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_command_is_in_one_group_and_on_one_line() {
        let mut root = crate::command("1").term_width(100);
        let mut commands: Vec<_> = root.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);
        let help = root.render_help().to_string();
        assert!(
            help.contains("Protect and move data:\n  backup       Check"),
            "{help}"
        );
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    }

    #[test]
    fn an_alias_runs_the_command_that_it_stands_for() {
        let parse = |line: &str| {
            crate::spellings::parse(
                crate::command("1"),
                line.split(' ').map(Into::into).collect(),
            )
        };
        for (line, meant) in [
            ("chronik backup status", "backup"),
            ("chronik cluster info", "cluster"),
        ] {
            let matches = parse(line).unwrap();
            assert_eq!(
                matches.subcommand_matches(meant).unwrap().subcommand_name(),
                Some("status")
            );
        }
    }
}
