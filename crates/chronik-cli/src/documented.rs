//! Checks every `chronik` command in the manual, and in the product's own messages, against the parser.
//!
//! A command in a code block must parse completely. A command within a sentence may be a fragment, so only its
//! subcommands and flags must exist, and its leading `chronik` may be left out.

use std::path::{Path, PathBuf};

use clap::Command;
use clap::error::{ContextKind, ErrorKind};

/// The words of a shell command, up to the first operator or comment.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut depth = 0;
    for c in text.chars() {
        match (quote, c) {
            (Some(end), c) if c == end => quote = None,
            (Some(_), c) => word.push(c),
            (None, '\'' | '"') => quote = Some(c),
            (None, '(' | ')') if depth > 0 || c == '(' => {
                depth += if c == '(' { 1 } else { -1 };
                word.push(c);
            }
            (None, c) if depth > 0 => word.push(c),
            (None, '>') if word == "2" => return words,
            (None, '|' | '&' | ';' | '<' | '>' | ')' | '#') => break,
            (None, ' ') => words.extend((!word.is_empty()).then(|| std::mem::take(&mut word))),
            (None, c) => word.push(c),
        }
    }
    words.extend((!word.is_empty()).then_some(word));
    words
}

/// Whether a word stands for something that the reader, the shell or `format!` fills in.
fn is_placeholder(word: &str) -> bool {
    word.contains(['$', '{', '[']) || word == "..." || word.chars().any(char::is_uppercase)
}

fn has_flag(command: &Command, flag: &str) -> bool {
    command.get_arguments().any(|arg| {
        let aliases = arg.get_all_aliases().into_iter().flatten();
        let mut long = aliases
            .chain(arg.get_long())
            .map(|name| format!("--{name}"));
        long.any(|name| name == flag)
            || arg
                .get_short()
                .is_some_and(|short| format!("-{short}") == flag)
    })
}

/// Checks that the subcommands and flags among these words exist.
fn check_names(root: &Command, words: &[String]) -> Result<(), String> {
    let mut command = root;
    let mut words = words.iter().peekable();
    while let Some(word) = words.next_if(|word| command.has_subcommands() && !word.starts_with('-'))
    {
        match command.find_subcommand(word) {
            Some(child) => command = child,
            None if is_placeholder(word) => return Ok(()),
            None => return Err(format!("there is no command {word}")),
        }
    }
    for word in words {
        let flag = word.split('=').next().unwrap_or_default();
        let name = flag.trim_start_matches('-');
        let is_flag = flag != name && name.starts_with(char::is_alphabetic);
        if is_flag && !has_flag(command, flag) {
            return Err(format!("there is no flag {flag}"));
        }
    }
    Ok(())
}

/// Checks that these words are a complete command, in any spelling that the parser accepts.
fn check_whole(root: &Command, words: &[String]) -> Result<(), String> {
    let line = ["chronik"]
        .into_iter()
        .chain(words.iter().map(String::as_str));
    let Err(error) = crate::spellings::parse(root.clone(), line.map(Into::into).collect()) else {
        return Ok(());
    };
    let refused = [ContextKind::InvalidValue, ContextKind::InvalidArg];
    let refused = refused.into_iter().find_map(|kind| error.get(kind));
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Ok(()),
        // The parser stops at the first placeholder that it rejects. For a command with placeholders, check only that
        // its subcommands and flags exist.
        _ if words.iter().any(|word| word.starts_with(['$', '['])) => check_names(root, words),
        ErrorKind::ValueValidation | ErrorKind::InvalidValue
            if refused.is_some_and(|value| is_placeholder(&value.to_string())) =>
        {
            check_names(root, words)
        }
        _ => Err(error.to_string().lines().take(2).collect()),
    }
}

/// Returns the arguments of each `chronik` invocation in a line of a script, including runs of the container image.
fn invocations(line: &str) -> impl Iterator<Item = &str> {
    const KEYWORDS: [&str; 5] = ["", "do", "until", "CONTAINER", "Example:"];
    let commands = line.match_indices("chronik ").filter_map(|(at, name)| {
        let last = line[..at].split_whitespace().last().unwrap_or_default();
        let is_variable = last.contains('=') && line[..at].ends_with(' ');
        let is_command = KEYWORDS.contains(&last) || last.ends_with(['$', '|', '&', ';', '(', '{']);
        (is_command || is_variable).then(|| &line[at + name.len()..])
    });
    let image = line
        .split_once("/chronik:")
        .and_then(|(_, tag)| tag.split_once(' '));
    commands.chain(image.map(|(_, arguments)| arguments))
}

fn join_continued_lines(text: &str) -> String {
    text.split("\\\n").map(str::trim_start).collect()
}

fn check_script(root: &Command, script: &str) -> Vec<(String, Result<(), String>)> {
    let script = join_continued_lines(script);
    // Skips usage lines, which end with an `<ARGUMENT>`.
    let lines = script.lines().filter(|line| !line.ends_with('>'));
    let commands = lines.flat_map(invocations);
    // Cut the text at two spaces, because examples in help texts have a description in a second column.
    let commands = commands.map(|text| text.split("  ").next().unwrap_or_default());
    let checked = commands.map(|text| (text.to_owned(), check_whole(root, &words(text))));
    checked.collect()
}

fn check_sentences(root: &Command, text: &str, is_page: bool) -> Vec<(String, Result<(), String>)> {
    let is_bare_command = |words: &[String]| match words {
        [first, second, ..] if is_page => {
            let is_name = second.chars().all(|c| c.is_ascii_lowercase() || c == '-');
            let command = root.find_subcommand(first).filter(|_| is_name);
            // Skip these names when a flag follows, because the text may then refer to the `cargo xtask` command of
            // that name, or to Node.js.
            let is_ambiguous = ["verify", "cluster", "node"].contains(&first.as_str());
            command.is_some() && !(is_ambiguous && second.starts_with('-'))
        }
        _ => false,
    };
    let text = text.replace('\n', " ");
    let spans = text.split('`').skip(1).step_by(2);
    let checked = spans.filter_map(|span| {
        let words = words(span);
        let words = match words.split_first()? {
            (first, rest) if first == "chronik" => rest,
            _ if is_bare_command(&words) => &words,
            (first, [flag, ..]) if is_page && flag.starts_with("--") && first != "verify" => {
                // This is a subcommand without its parent command, such as `remove-node --shrink`.
                let families = root.get_subcommands().filter(|family| {
                    family.get_name() != "help" && family.find_subcommand(first).is_some()
                });
                let results = families.map(|family| check_names(family, &words));
                return Some((span.to_owned(), results.reduce(Result::or)?));
            }
            _ => return None,
        };
        // If a name is unknown, try the real parser, because it also accepts the spellings of other Kafka tools.
        let help = [words, &["--help".to_owned()]].concat();
        let result = check_names(root, words).or_else(|e| check_whole(root, &help).or(Err(e)));
        Some((span.to_owned(), result))
    });
    checked.collect()
}

/// Returns each command of a Markdown page with the result of its check.
fn check_page(root: &Command, page: &str) -> Vec<(String, Result<(), String>)> {
    let parts = page.split("```").enumerate();
    let checked = parts.flat_map(|(index, part)| match index % 2 {
        0 => check_sentences(root, part, true),
        _ => check_script(root, part),
    });
    checked.collect()
}

fn files_below(folder: &Path, extensions: &[&str], found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("node_modules") {
            files_below(&path, extensions, found);
        } else if path
            .extension()
            .is_some_and(|own| extensions.iter().any(|extension| own == *extension))
        {
            found.push(path);
        }
    }
}

fn root() -> Command {
    let mut root = crate::command("0");
    root.build();
    root
}

fn repository() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

/// Panics with a list of all invalid commands in these files. Otherwise returns the number of commands checked.
fn assert_valid(
    files: &[PathBuf],
    check: impl Fn(&str) -> Vec<(String, Result<(), String>)>,
) -> usize {
    let mut count = 0;
    let mut wrong = Vec::new();
    for path in files {
        let name = path.strip_prefix(repository()).unwrap().display();
        for (command, result) in check(&std::fs::read_to_string(path).unwrap()) {
            count += 1;
            wrong.extend(result.map_err(|e| format!("{name}: {command}: {e}")).err());
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    count
}

#[test]
fn every_command_in_the_manual_is_one_that_the_parser_accepts() {
    let pages = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md"];
    let mut pages = Vec::from(pages.map(|name| repository().join(name)));
    files_below(&repository().join("docs"), &["md"], &mut pages);
    let root = root();
    let count = assert_valid(&pages, |page| check_page(&root, page));
    assert!(count > 500, "only {count} commands were found");
}

#[test]
fn every_command_that_a_message_or_an_alert_recommends_exists() {
    let mut files = Vec::new();
    files_below(&repository().join("crates"), &["rs", "tsx"], &mut files);
    files_below(
        &repository().join("deploy"),
        &["yml", "yaml", "toml", "tpl", "txt"],
        &mut files,
    );
    // Skip tests and `spellings.rs`, which gives advice on other tools' spellings. Both quote invalid commands on
    // purpose.
    files.retain(|path| !path.ends_with("documented.rs") && !path.ends_with("spellings.rs"));
    files.retain(|path| path.components().all(|part| part.as_os_str() != "tests"));
    let root = root();
    let count = assert_valid(&files, |source| {
        let source = join_continued_lines(source);
        let lines = source.lines().filter(|line| line.contains("`chronik "));
        let checked = lines.flat_map(|line| check_sentences(&root, line, false));
        checked.collect()
    });
    assert!(count > 100, "only {count} commands were found");
}

#[test]
fn a_wrong_command_is_found_in_a_sentence_and_in_a_script() {
    let root = root();
    for (page, reason) in [
        ("`chronik group reset` moves them", "no command reset"),
        ("see `cluster\nstate`", "no command state"),
        ("`chronik consume --tail N`", "no flag --tail"),
        ("```sh\necho a | chronik produce\n```", "required"),
        ("```sh\nchronik topic create a -p x\n```", "invalid value"),
        ("```sh\nchronik topic create $a \\\n --no\n```", "--no"),
    ] {
        let checked = check_page(&root, page);
        let is_found = matches!(&checked[..], [(_, Err(error))] if error.contains(reason));
        assert!(is_found, "{page}: {checked:?}");
    }
}
