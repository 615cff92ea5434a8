//! Fits text to the width of a terminal, and colours the words that state a severity.

use std::io;
use std::os::fd::AsFd;

use anstyle::{AnsiColor, Style};
use unicode_width::UnicodeWidthStr as _;

/// Narrower terminals wrap the lines themselves.
const WIDTH_MIN: usize = 40;
const PROBLEM: Style = AnsiColor::Red.on_default().bold();
const WARNING: Style = AnsiColor::Yellow.on_default().bold();
/// The words that are coloured at the start of a line, in lower case.
const SEVERITIES: [(&str, Style); 5] = [
    ("problem", PROBLEM),
    ("not healthy", PROBLEM),
    ("warning", WARNING),
    ("note", AnsiColor::Cyan.on_default()),
    ("healthy", AnsiColor::Green.on_default().bold()),
];

#[derive(Clone, Copy)]
pub(crate) struct Terminal {
    pub(crate) width: usize,
    pub(crate) has_colours: bool,
}

impl Terminal {
    pub(crate) fn of_stdout() -> Option<Self> {
        Self::of(io::stdout())
    }

    pub(super) fn of_stderr() -> Option<Self> {
        Self::of(io::stderr())
    }

    /// `None` for a pipe or a file, and for a terminal that does not report its size.
    fn of(stream: impl AsFd) -> Option<Self> {
        let width =
            Some(rustix::termios::tcgetwinsize(stream).ok()?.ws_col).filter(|width| *width > 0)?;
        let is_declined = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|name| name == "dumb");
        Some(Self {
            width: usize::from(width).max(WIDTH_MIN),
            has_colours: !is_declined,
        })
    }

    pub(super) fn render(self, text: &str) -> String {
        let lines = text.split('\n').map(|line| {
            let wrapped = self.fit(line).join("\n");
            if self.has_colours {
                colour(wrapped)
            } else {
                wrapped
            }
        });
        lines.collect::<Vec<_>>().join("\n")
    }

    fn fit(self, line: &str) -> Vec<String> {
        if line.width() <= self.width || is_setting(line) {
            return vec![line.to_owned()];
        }
        // A command at the end of a sentence gets a line of its own.
        let colon = line
            .match_indices(": ")
            .map(|(index, _)| index + 1)
            .find(|end| is_command(&line[*end..]));
        match colon.filter(|_| !line.contains('`') && !is_command(line)) {
            Some(end) => [
                self.fit(&line[..end]),
                wrap(&format!(" {}", &line[end..]), self.width, 4),
            ]
            .concat(),
            None => wrap(line, self.width, hanging_indent(line)),
        }
    }
}

/// Whether the line is one for a configuration file, in which it cannot be continued.
fn is_setting(line: &str) -> bool {
    let name = line.split_once('=').map_or("", |(name, _)| name.trim());
    name.contains('.') && !name.contains(' ')
}

fn is_command(line: &str) -> bool {
    ["chronik ", "sudo ", "runuser ", "set -a;"]
        .iter()
        .any(|start| line.trim_start().starts_with(start))
}

/// The indentation of a line's continuation: below the text after a short label such as `warning:`.
fn hanging_indent(line: &str) -> usize {
    const LABEL_BYTES_MAX: usize = 8;
    let text = line.trim_start();
    let rest = match text.split_once(": ") {
        Some((label, rest)) if label.len() <= LABEL_BYTES_MAX => rest.trim_start(),
        Some(_) | None => text,
    };
    line[..line.len() - rest.len()].width()
}

/// Breaks a line at spaces. A command stays on one line if it fits, and is otherwise continued with backslashes, so
/// that it can be pasted. A word that is longer than a line stays whole for the same reason.
pub(super) fn wrap(line: &str, width: usize, indent: usize) -> Vec<String> {
    if line.width() <= width {
        return vec![line.to_owned()];
    }
    let indent = " ".repeat(indent.min(width / 2));
    let is_command_line = is_command(line);
    let mut lines = Vec::new();
    let mut current = String::new();
    let mut is_in_command = is_command_line;
    let mut rest = line;
    while !rest.is_empty() {
        let word = first_word(rest);
        let quoted_command = rest
            .strip_prefix('`')
            .filter(|_| !is_in_command)
            .and_then(|inner| inner.find('`'));
        let unbroken = quoted_command.map_or(word, |end| {
            &rest[..end + 1 + first_word(&rest[end + 1..]).len()]
        });
        let will_be_in_command =
            is_command_line || is_in_command != (word.matches('`').count() % 2 == 1);
        let fits_alone = indent.len() + unbroken.trim_end().width() <= width;
        let needed = if fits_alone { unbroken } else { word }.trim_end().width();
        let reserve = if will_be_in_command && unbroken == word && word.len() < rest.len() {
            " \\".len()
        } else {
            0
        };
        let is_whole_command = quoted_command.is_some() && fits_alone;
        if current.width() + needed + reserve > width && !current.trim().is_empty() {
            let continuation = if is_in_command { " \\" } else { "" };
            lines.push(format!("{}{continuation}", current.trim_end()));
            current.clone_from(&indent);
        }
        let taken = if is_whole_command { unbroken } else { word };
        is_in_command = will_be_in_command && !is_whole_command;
        current += taken;
        rest = &rest[taken.len()..];
    }
    lines.push(current);
    lines
}

/// The text up to and including the first run of spaces. An argument in single quotes counts as one word.
fn first_word(text: &str) -> &str {
    let quoted = text
        .strip_prefix('\'')
        .and_then(|inner| inner.find('\''))
        .map_or(0, |end| end + 2);
    let end = text[quoted..]
        .find(' ')
        .map_or(text.len(), |space| quoted + space);
    &text[..text.len() - text[end..].trim_start_matches(' ').len()]
}

fn colour(line: String) -> String {
    let text = line.trim_start();
    let text = text.strip_prefix("chronik: ").unwrap_or(text);
    let start = line.len() - text.len();
    let found = SEVERITIES.iter().find_map(|(word, style)| {
        let (first, rest) = text.split_at_checked(word.len())?;
        // `alerts list` follows the severity with a code, and the status follows its verdict with a comma.
        let after_code = rest
            .strip_prefix(' ')
            .map(|code| code.trim_start_matches(|c: char| c.is_ascii_lowercase() || c == '_'));
        let is_label = rest.is_empty() || after_code.unwrap_or(rest).starts_with([':', ',']);
        (first.eq_ignore_ascii_case(word) && is_label).then_some((first, rest, style))
    });
    match found {
        Some((word, rest, style)) => format!("{}{style}{word}{style:#}{rest}", &line[..start]),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_finding_fits_the_terminal_and_its_commands_can_be_pasted() {
        let text = "warning: group billing is stuck at offset 5; read the record, `chronik consume orders --offset 5`; \
                    to skip it, run `chronik group reset-offsets 'my own billing group' --topic orders:0 --to 6 \
                    --execute` [group_stuck]\n\
                    short\n  \
                    chronik backup restore --profile production --as orders-newer --no-groups &&";
        expect![[r#"
            warning: group billing is stuck at offset 5; read
                     the record,
                     `chronik consume orders --offset 5`; to
                     skip it, run `chronik group \
                     reset-offsets 'my own billing group' \
                     --topic orders:0 --to 6 --execute`
                     [group_stuck]
            short
              chronik backup restore --profile production \
              --as orders-newer --no-groups &&"#]]
        .assert_eq(
            &Terminal {
                width: 50,
                has_colours: false,
            }
            .render(text),
        );
    }

    #[test]
    fn a_setting_stays_whole_and_a_final_command_gets_its_own_line() {
        let terminal = Terminal {
            width: 40,
            has_colours: false,
        };
        let setting = "ssl.keystore.location = \"/etc/chronik/node.pem\"";
        assert_eq!(terminal.render(setting), setting);
        let advice = "Then check it: chronik cluster status --nodes 3";
        assert_eq!(
            terminal.render(advice),
            "Then check it:\n  chronik cluster status --nodes 3"
        );
    }

    #[test]
    fn only_a_severity_at_the_start_of_a_line_is_coloured() {
        let terminal = Terminal {
            width: 80,
            has_colours: true,
        };
        assert_eq!(
            terminal.render("chronik: warning: x"),
            format!("chronik: {WARNING}warning{WARNING:#}: x")
        );
        assert_eq!(
            terminal.render("problem node_down: x"),
            format!("{PROBLEM}problem{PROBLEM:#} node_down: x")
        );
        for line in ["notebooks  3", "warning    3", "a note: x", "ñ"] {
            assert_eq!(terminal.render(line), line);
        }
    }
}
