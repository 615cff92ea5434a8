//! Builds the tree from the events of `saphyr-parser`. The size and depth limits also count the expansion of aliases.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::str::Chars;

use saphyr_parser::{BufferedInput, Event, Parser, ScalarStyle};

use super::{Entry, Node, Value, duplicate_key};
use crate::spec::Origin;

const DEPTH_MAX: usize = 32;
const TREE_MIB_MAX: usize = 128;
/// The punctuation characters that are counted to limit the parser's lookahead. While it scans ahead for the end of a
/// possible key, the parser buffers up to 400 bytes for each of them.
const INDICATORS: &[u8] = b",:[{\"'&*!?";
const INDICATORS_AHEAD_MAX: usize = 500_000;

/// The parser's input. To bound the parser's memory, it ends early if the parser reads more than `INDICATORS_AHEAD_MAX`
/// punctuation characters without emitting an event.
struct Input<'a> {
    chars: Chars<'a>,
    ahead: &'a Cell<usize>,
}

impl Iterator for Input<'_> {
    type Item = char;

    fn next(&mut self) -> Option<char> {
        let next = self.chars.next()?;
        if u8::try_from(next).is_ok_and(|byte| INDICATORS.contains(&byte)) {
            self.ahead.set(self.ahead.get() + 1);
        }
        (self.ahead.get() <= INDICATORS_AHEAD_MAX).then_some(next)
    }
}

/// Inserts `---` on the first line of each JSON-style document. Without the marker, the parser would buffer the whole
/// document to check whether it is a mapping key. A key cannot follow the marker on the same line.
fn with_markers(text: &str) -> String {
    let mut marked = String::with_capacity(text.len() + 4);
    let mut is_first = true;
    for line in text.split_inclusive('\n') {
        let content = line.trim_ascii();
        if is_first && content.starts_with(['{', '[']) && !content.starts_with("{{") {
            marked += "--- ";
        }
        marked += line;
        is_first = line.trim_ascii_end() == "---"
            || line.starts_with("--- #")
            || (is_first && (content.is_empty() || content.starts_with('#')));
    }
    marked
}

/// Parses the documents of one file. `size` accumulates the bytes of the trees of all files so far, with their aliases
/// expanded.
pub(crate) fn documents(file: &str, text: &str, size: &mut usize) -> Result<Vec<Node>, String> {
    let marked = with_markers(text);
    let ahead = &Cell::new(0);
    let mut builder = Builder {
        parser: Parser::new_from_iter(Input {
            chars: marked.chars(),
            ahead,
        }),
        ahead,
        origin: Origin {
            file: file.into(),
            line: 1,
        },
        anchors: BTreeMap::new(),
        size,
    };
    builder.sequence(0).map_err(|error| {
        // Text copied from a web page often has no-break spaces, which YAML does not treat as spaces.
        match text.lines().position(|line| line.contains('\u{a0}')) {
            Some(index) => format!("{error}; line {} has a no-break space", index + 1),
            None => error,
        }
    })
}

struct Builder<'a> {
    parser: Parser<'a, BufferedInput<Input<'a>>>,
    ahead: &'a Cell<usize>,
    /// The position of the last event.
    origin: Origin,
    /// The anchored nodes by anchor id, each with its size.
    anchors: BTreeMap<usize, (Node, usize)>,
    size: &'a mut usize,
}

impl<'a> Builder<'a> {
    fn event(&mut self) -> Result<Event<'a>, String> {
        let event = self.parser.next_event();
        if self.ahead.take() > INDICATORS_AHEAD_MAX {
            return Err(self.origin.message(format!(
                "a single value has more than {INDICATORS_AHEAD_MAX} punctuation \
                marks; begin its braces in the line of their key, or put a schema into its own file"
            )));
        }
        match event {
            None => Ok(Event::StreamEnd),
            Some(Ok((event, span))) => {
                self.origin.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => {
                self.origin.line = error.marker().line();
                let hint = if error.info().contains("alias") {
                    "; write a wildcard in quotes, as \"*\""
                } else {
                    ""
                };
                Err(self
                    .origin
                    .message(format!("invalid YAML: {}{hint}", error.info())))
            }
        }
    }

    fn charge(&mut self, bytes: usize, depth: usize) -> Result<(), String> {
        *self.size += bytes;
        if depth > DEPTH_MAX {
            return Err(self
                .origin
                .message(format!("values are nested more than {DEPTH_MAX} deep")));
        }
        if *self.size > TREE_MIB_MAX << 20 {
            return Err(self.origin.message(format!(
                "with their aliases expanded, the files take more than {TREE_MIB_MAX} MiB"
            )));
        }
        Ok(())
    }

    /// The nodes up to the end of the current list, mapping or stream.
    fn sequence(&mut self, depth: usize) -> Result<Vec<Node>, String> {
        self.charge(size_of::<Node>(), depth)?;
        let mut nodes = Vec::new();
        loop {
            let event = self.event()?;
            let origin = self.origin.clone();
            let size_before = *self.size;
            let above =
                |nodes: &[Node]| nodes.iter().map(|node| node.height).max().unwrap_or(0) + 1;
            let (height, value, anchor, tag) = match event {
                Event::Nothing
                | Event::StreamStart
                | Event::DocumentStart(_)
                | Event::DocumentEnd => continue,
                Event::StreamEnd | Event::SequenceEnd | Event::MappingEnd => return Ok(nodes),
                Event::Alias(anchor) => {
                    let found = self.anchors.get(&anchor).cloned();
                    let (node, size) =
                        found.ok_or_else(|| origin.message("an alias is inside its own anchor"))?;
                    self.charge(size, depth + node.height)?;
                    (node.height, node.value, 0, None)
                }
                Event::Scalar(text, style, anchor, tag) => {
                    self.charge(size_of::<Node>() + text.len(), depth)?;
                    (
                        0,
                        Value::Scalar {
                            text: text.into(),
                            is_quoted: style != ScalarStyle::Plain,
                        },
                        anchor,
                        tag,
                    )
                }
                Event::SequenceStart(anchor, tag) => {
                    let items = self.sequence(depth + 1)?;
                    (above(&items), Value::List(items.into()), anchor, tag)
                }
                Event::MappingStart(anchor, tag) => {
                    let items = self.sequence(depth + 1)?;
                    (
                        above(&items),
                        Value::Mapping(entries(&items)?.into()),
                        anchor,
                        tag,
                    )
                }
            };
            if tag.is_some_and(|tag| !tag.is_yaml_core_schema() || tag.suffix == "binary") {
                return Err(origin.message(
                    "YAML tags are not supported; put a text that starts with ! in quotes",
                ));
            }
            let node = Node {
                origin,
                value,
                height,
            };
            if anchor != 0 {
                self.anchors
                    .insert(anchor, (node.clone(), *self.size - size_before));
            }
            nodes.push(node);
        }
    }
}

/// Pairs keys with values. A merge key (`<<`) adds the entries whose keys the mapping lacks.
fn entries(items: &[Node]) -> Result<Vec<Entry>, String> {
    let mut entries = Vec::new();
    let mut lines = BTreeMap::new();
    let mut merged = &[][..];
    for [key, value] in items.as_chunks().0 {
        let Value::Scalar { text, is_quoted } = &key.value else {
            return key.error(
                "a key must be a single value; templates such as {{ name }} are not expanded",
            );
        };
        if let Some(first) = lines.insert(&**text, key.origin.line) {
            return Err(duplicate_key(text, &key.origin, first));
        }
        if &**text == "<<" && !is_quoted {
            merged = value.items();
        } else {
            entries.push((
                Rc::clone(text),
                Node {
                    origin: key.origin.clone(),
                    ..value.clone()
                },
            ));
        }
    }
    for mapping in merged {
        for entry @ (key, node) in mapping.entries()? {
            if lines.insert(key, node.origin.line).is_none() {
                entries.push(entry.clone());
            }
        }
    }
    Ok(entries)
}
