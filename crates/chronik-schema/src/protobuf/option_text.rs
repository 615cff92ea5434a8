//! Reads options from the text of a file. Their values are in Protobuf's text format, which
//! `protox-parse` leaves uninterpreted. Out of scope: any check against an option's declaration.

use indexmap::IndexMap;

use super::model::{Setting, Value};
use super::tokens::{Token, Tokens};
use crate::{DEPTH_MAX, Invalid};

/// Reads `[a = 1, b = 2]`, if it comes next.
pub(super) fn list(tokens: &mut Tokens) -> Result<Vec<Setting>, Invalid> {
    let mut settings = Vec::new();
    let mut has_more = tokens.take('[')?;
    while has_more {
        settings.push(setting(tokens)?);
        has_more = tokens.take(',')?;
    }
    settings.sort_by_key(|setting| (setting.is("json_name"), setting.is("default")));
    Ok(settings)
}

/// Reads `name = value`.
pub(super) fn setting(tokens: &mut Tokens) -> Result<Setting, Invalid> {
    let is_custom = tokens.peek()? == Token::Symbol('(');
    let mut parts = Vec::new();
    while !tokens.take('=')? {
        if tokens.take('(')? {
            parts.push(format!("({})", enclosed_name(tokens, ')')?));
        } else {
            let names = tokens.word()?.split('.').filter(|name| !name.is_empty());
            parts.extend(names.map(str::to_owned));
        }
        // Apply the depth limit to the parts of the name, because normalization turns each part into one nesting level
        // of the value.
        check_depth(tokens, parts.len())?;
    }
    let mut parts = parts.into_iter();
    let name = parts.next().unwrap_or_default();
    Ok(Setting {
        name: name.trim_matches(['(', ')']).to_owned(),
        is_custom,
        value: value(tokens, parts.len())?,
        path: parts.collect(),
        extension: None,
    })
}

fn value(tokens: &mut Tokens, depth: usize) -> Result<Value, Invalid> {
    check_depth(tokens, depth)?;
    if let Token::String(_) = tokens.peek()? {
        Ok(Value::String(tokens.string()?))
    } else if tokens.take('{')? {
        message(tokens, '}', depth)
    } else if tokens.take('<')? {
        message(tokens, '>', depth)
    } else if tokens.take('[')? {
        let mut items = Vec::new();
        while !tokens.take(']')? {
            items.push(value(tokens, depth + 1)?);
            tokens.take(',')?;
        }
        Ok(Value::List(items))
    } else {
        let sign = if tokens.take('-')? { "-" } else { "" };
        Ok(Value::Word(format!("{sign}{}", tokens.word()?)))
    }
}

fn message(tokens: &mut Tokens, close: char, depth: usize) -> Result<Value, Invalid> {
    let mut entries = Vec::new();
    while !tokens.take(close)? {
        let key = if tokens.take('[')? {
            format!("[{}]", enclosed_name(tokens, ']')?)
        } else {
            tokens.word()?.to_owned()
        };
        tokens.take(':')?;
        entries.push((key, value(tokens, depth + 1)?));
        if !tokens.take(',')? {
            tokens.take(';')?;
        }
    }
    Ok(collect_entries(entries))
}

/// Makes a message value, in which the values of a repeated key form one list.
fn collect_entries(entries: Vec<(String, Value)>) -> Value {
    let joined = group_by_key(entries).into_iter();
    let joined = joined.map(|(key, values)| (key, join(values)));
    Value::Message(joined.collect())
}

/// Groups the values by key, in the order in which the keys first occur.
pub(super) fn group_by_key<T>(
    entries: impl IntoIterator<Item = (String, T)>,
) -> IndexMap<String, Vec<T>> {
    let mut groups = IndexMap::<String, Vec<T>>::new();
    for (key, value) in entries {
        groups.entry(key).or_default().push(value);
    }
    groups
}

/// Returns a single value unchanged, and flattens several values into one list.
pub(super) fn join(values: Vec<Value>) -> Value {
    let values = match <[Value; 1]>::try_from(values) {
        Ok([only]) => return only,
        Err(values) => values.into_iter(),
    };
    let items = values.flat_map(|value| match value {
        Value::List(items) => items,
        single => vec![single],
    });
    Value::List(items.collect())
}

/// Reads the name of an extension or a type URL, and the bracket after it.
fn enclosed_name(tokens: &mut Tokens, close: char) -> Result<String, Invalid> {
    let mut name = tokens.word()?.to_owned();
    loop {
        if tokens.take('/')? {
            name.push('/');
        } else if !matches!(tokens.peek()?, Token::Word(_)) {
            return tokens.expect(close).map(|()| name);
        }
        name.push_str(tokens.word()?);
    }
}

fn check_depth(tokens: &Tokens, depth: usize) -> Result<(), Invalid> {
    if depth > DEPTH_MAX {
        return Err(tokens.error(&format!(
            "an option is nested more than {DEPTH_MAX} levels deep"
        )));
    }
    Ok(())
}
