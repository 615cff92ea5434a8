//! YAML as a tree whose nodes record their line numbers.
//!
//! Every scalar stays text until its key determines its type, so a topic named `no`, `007` or `1e3` keeps its name.

mod parse;
mod write;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::str::FromStr;

use chronik_settings::nearest;

pub(crate) use self::parse::documents;
pub(crate) use self::write::to_text;
use crate::spec::Origin;

pub(crate) type Entry = (Rc<str>, Node);

/// A YAML node, which is cheap to clone. A value in a mapping has the line number of its key.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) origin: Origin,
    value: Value,
    /// How many levels of lists and mappings the node contains.
    height: usize,
}

#[derive(Clone)]
enum Value {
    Scalar { text: Rc<str>, is_quoted: bool },
    List(Rc<[Node]>),
    Mapping(Rc<[Entry]>),
}

/// The entries of a mapping with fixed keys.
pub(crate) struct Fields<'a> {
    mapping: &'a Node,
    known: BTreeMap<&'static str, &'a Node>,
    pub(crate) unknown: Vec<&'a Entry>,
}

impl Node {
    pub(crate) fn error<T>(&self, text: impl AsRef<str>) -> Result<T, String> {
        Err(self.origin.message(text.as_ref()))
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(
            &self.value,
            Value::Scalar { text, is_quoted: false } if matches!(&**text, "" | "~" | "null" | "Null" | "NULL")
        )
    }

    pub(crate) fn text(&self) -> Result<&str, String> {
        match &self.value {
            Value::Scalar { text, .. } => Ok(text),
            Value::List(_) | Value::Mapping(_) => self.error("expected a single value"),
        }
    }

    /// The node's text, which must not be empty.
    pub(crate) fn name(&self) -> Result<&str, String> {
        match self.text()? {
            "" => self.error("the value is missing"),
            name => Ok(name),
        }
    }

    pub(crate) fn count<T: FromStr + Default + PartialOrd>(&self) -> Result<T, String> {
        match self.text()?.trim().parse() {
            Ok(count) if count > T::default() => Ok(count),
            _ => self.error(format!(
                "{:?} is not a whole number above 0, or is too large",
                self.text()?
            )),
        }
    }

    pub(crate) fn boolean(&self) -> Result<bool, String> {
        self.choice(&[
            ("true", true),
            ("false", false),
            ("yes", true),
            ("no", false),
        ])
    }

    pub(crate) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T, String> {
        let word = self.name()?;
        match choices.iter().find(|(name, _)| is_same_word(name, word)) {
            Some((_, choice)) => Ok(*choice),
            None => {
                let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
                self.error(format!("unknown value {word:?}; {}", advice(word, &names)))
            }
        }
    }

    /// The items of a list. A single value without brackets counts as a list of one.
    pub(crate) fn one_or_more(&self) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            Value::Scalar { .. } | Value::Mapping(_) => std::slice::from_ref(self),
        }
    }

    /// Like [`Self::one_or_more`], but null counts as the empty list.
    pub(crate) fn items(&self) -> &[Self] {
        if self.is_null() {
            &[]
        } else {
            self.one_or_more()
        }
    }

    pub(crate) fn entries(&self) -> Result<&[Entry], String> {
        match &self.value {
            Value::Mapping(entries) => Ok(entries),
            _ if self.is_null() => Ok(&[]),
            Value::List(_) => self.error("expected `NAME: VALUE` entries, not a list"),
            Value::Scalar { .. } => {
                self.error("expected `NAME: VALUE` entries, with a space after each colon")
            }
        }
    }

    /// The entries of a mapping. A key that is not in `keys` is an error.
    pub(crate) fn fields(&self, keys: &[&'static str]) -> Result<Fields<'_>, String> {
        let fields = self.some_fields(keys)?;
        match fields.unknown.first() {
            Some(entry) => Err(unknown_key(entry, keys)),
            None => Ok(fields),
        }
    }

    pub(crate) fn some_fields(&self, keys: &[&'static str]) -> Result<Fields<'_>, String> {
        let mut fields = Fields {
            mapping: self,
            known: BTreeMap::new(),
            unknown: Vec::new(),
        };
        for entry @ (written, node) in self.entries()? {
            let Some(key) = keys.iter().find(|key| is_same_word(key, written)) else {
                fields.unknown.push(entry);
                continue;
            };
            if let Some(first) = fields.known.insert(key, node) {
                return Err(duplicate_key(key, &node.origin, first.origin.line));
            }
        }
        Ok(fields)
    }
}

impl<'a> Fields<'a> {
    pub(crate) fn get(&self, key: &str) -> Option<&'a Node> {
        self.known.get(key).copied()
    }

    pub(crate) fn required(&self, key: &str) -> Result<&'a Node, String> {
        self.get(key)
            .ok_or_else(|| self.mapping.origin.message(format!("`{key}` is missing")))
    }

    pub(crate) fn read<T>(
        &self,
        key: &str,
        read: impl FnOnce(&'a Node) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.get(key).map(read).transpose()
    }

    pub(crate) fn is_true(&self, key: &str) -> Result<bool, String> {
        Ok(self.read(key, Node::boolean)? == Some(true))
    }

    pub(crate) fn items(&self, key: &str) -> &'a [Node] {
        self.get(key).map_or(&[], Node::items)
    }

    pub(crate) fn entries(&self, key: &str) -> Result<&'a [Entry], String> {
        Ok(self.read(key, Node::entries)?.unwrap_or_default())
    }
}

/// Treats `client_id`, `client-id` and `clientId` as the same word.
fn is_same_word(left: &str, right: &str) -> bool {
    fn letters(word: &str) -> impl Iterator<Item = u8> {
        word.trim_ascii()
            .bytes()
            .filter(|byte| !matches!(byte, b'-' | b'_'))
            .map(|byte| byte.to_ascii_lowercase())
    }
    letters(left).eq(letters(right))
}

pub(crate) fn unknown_key((key, node): &Entry, keys: &[&str]) -> String {
    node.origin
        .message(format!("unknown key {key:?}; {}", advice(key, keys)))
}

fn duplicate_key(key: &str, origin: &Origin, first_line: usize) -> String {
    origin.message(format!("duplicate key {key:?}, first in line {first_line}"))
}

fn advice(word: &str, known: &[&str]) -> String {
    let known: Vec<_> = known.iter().map(|name| name.to_lowercase()).collect();
    match nearest(&word.to_lowercase(), known.iter().map(String::as_str)) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("expected one of {}", known.join(", ")),
    }
}
