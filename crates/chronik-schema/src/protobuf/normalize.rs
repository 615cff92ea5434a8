//! Rewrites a linked file so that different spellings of one schema become equal.
//!
//! [`resolve`] qualifies names, turns entry messages back into maps, and merges and sorts options. [`sort`] then orders
//! fields and enum values by number. Out of scope: any reordering of messages, because records identify their message
//! by index.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use prost_types::field_descriptor_proto::Label;

use super::decode::GROUP_PLACEHOLDER;
use super::model::{
    Extend, Field, File, Message, Reserved, Setting, Syntax, Type, TypeName, Types, Value,
    json_name, map_entry_name,
};
use super::option_text::{group_by_key, join};
use super::{known_options, print};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum CustomOptions {
    Compare,
    Ignore,
}

/// Selects which map entry messages are turned back into map fields.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Entries {
    All,
    /// Only the entry messages whose removal does not change the index of another message.
    Trailing,
    /// All entry messages, including messages that have the name and the fields of an entry but lack the option
    /// `map_entry`.
    Unmarked,
}

pub(super) fn resolve(file: &mut File, entries: Entries) {
    file.syntax = file.syntax.filter(|syntax| *syntax == Syntax::Proto3);
    file.imports.sort();
    file.imports.dedup();
    for method in file.services.iter_mut().flat_map(|s| &mut s.methods) {
        qualify(&mut method.input);
        qualify(&mut method.output);
    }
    walk(file, &mut |node| match node {
        Node::Message(message) => {
            restore_maps(message, entries);
            split_and_sort(&mut message.reserved);
            split_and_sort(&mut message.extension_ranges);
        }
        Node::Types(types) => {
            merge_extends(&mut types.extends);
            for enumeration in &mut types.enums {
                split_and_sort(&mut enumeration.reserved);
            }
        }
        Node::Field(field) => qualify_type(&mut field.ty),
        Node::Options(settings) => *settings = resolved_options(take(settings)),
    });
}

pub(super) fn sort(file: &mut File) {
    let by_number = |fields: &mut Vec<Field>| fields.sort_by_key(|field| field.number);
    walk(file, &mut |node| match node {
        Node::Message(message) => {
            by_number(&mut message.fields);
            let oneofs = &mut message.oneofs;
            oneofs.iter_mut().for_each(|o| by_number(&mut o.fields));
            oneofs.sort_by_key(|oneof| oneof.fields.first().map(|field| field.number));
        }
        Node::Types(Types { enums, extends, .. }) => {
            extends.iter_mut().for_each(|e| by_number(&mut e.fields));
            for values in enums.iter_mut().map(|enumeration| &mut enumeration.values) {
                values.sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
            }
        }
        Node::Field(_) | Node::Options(_) => {}
    });
}

/// Prints a resolved file in a form for comparison, in which a source file and the descriptor compiled from it give the
/// same text. Files that differ in the order of their fields give different texts.
pub(super) fn comparable_text(mut file: File, custom: CustomOptions) -> String {
    walk(&mut file, &mut |node| match node {
        Node::Field(Field { name, options, .. }) => {
            // Some generators write the default JSON name of every field into the descriptor, so it is dropped here.
            let implied = Value::String(json_name(name).into_bytes());
            options.retain(|setting| !(setting.is("json_name") && setting.value == implied));
        }
        Node::Options(settings) if custom == CustomOptions::Ignore => {
            settings.retain(known_options::is_kept_in_descriptors);
        }
        Node::Message(_) | Node::Types(_) | Node::Options(_) => {}
    });
    print::print(&file)
}

/// Returns the names of the options that a file uses. `deprecated` and `optimize_for` are left out, because Karapace
/// does not always preserve them when it stores a schema.
pub(super) fn option_names(mut file: File) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    walk(&mut file, &mut |node| {
        if let Node::Options(settings) = node {
            names.extend(settings.iter().map(|setting| setting.name.clone()));
        }
    });
    names.retain(|name| name != "deprecated" && name != "optimize_for");
    names
}

/// Removes the parts that do not affect records: services, declarations of options, the reserved values of enums, and
/// all options except `default` and those in `kept`.
pub(super) fn drop_annotations(file: &mut File, kept: &BTreeSet<String>) {
    file.services.clear();
    walk(file, &mut |node| match node {
        Node::Types(Types { enums, extends, .. }) => {
            extends.retain(|extend| !extend.extendee.full.starts_with(".google.protobuf."));
            enums
                .iter_mut()
                .for_each(|enumeration| enumeration.reserved.clear());
        }
        Node::Options(settings) => {
            settings.retain(|setting| kept.contains(&setting.name) || setting.is("default"))
        }
        Node::Message(_) | Node::Field(_) => {}
    });
}

enum Node<'a> {
    Message(&'a mut Message),
    Types(&'a mut Types),
    Field(&'a mut Field),
    Options(&'a mut Vec<Setting>),
}

/// Visits each node before its children.
fn walk(file: &mut File, visit: &mut dyn FnMut(Node)) {
    visit(Node::Options(&mut file.options));
    walk_types(&mut file.types, visit);
    for service in &mut file.services {
        visit(Node::Options(&mut service.options));
        for method in &mut service.methods {
            visit(Node::Options(&mut method.options));
        }
    }
}

fn walk_types(types: &mut Types, visit: &mut dyn FnMut(Node)) {
    visit(Node::Types(types));
    for message in &mut types.messages {
        walk_message(message, visit);
    }
    for enumeration in &mut types.enums {
        visit(Node::Options(&mut enumeration.options));
        for value in &mut enumeration.values {
            visit(Node::Options(&mut value.options));
        }
    }
    for extend in &mut types.extends {
        walk_fields(&mut extend.fields, visit);
    }
}

fn walk_message(message: &mut Message, visit: &mut dyn FnMut(Node)) {
    visit(Node::Message(message));
    visit(Node::Options(&mut message.options));
    walk_fields(&mut message.fields, visit);
    for oneof in &mut message.oneofs {
        visit(Node::Options(&mut oneof.options));
        walk_fields(&mut oneof.fields, visit);
    }
    walk_types(&mut message.types, visit);
}

fn walk_fields(fields: &mut [Field], visit: &mut dyn FnMut(Node)) {
    for field in fields {
        visit(Node::Field(field));
        visit(Node::Options(&mut field.options));
        if let Type::Group(body) = &mut field.ty {
            walk_message(body, visit);
        }
    }
}

fn qualify(name: &mut TypeName) {
    name.written = name.full.to_string();
}

fn qualify_type(ty: &mut Type) {
    match ty {
        Type::Named(name) => qualify(name),
        Type::Map(_, value) => qualify_type(value),
        Type::Scalar(_) | Type::Group(_) => {}
    }
}

/// Turns entry messages back into map fields. A descriptor represents each map as a repeated field and an entry
/// message.
fn restore_maps(message: &mut Message, entries: Entries) {
    if entries == Entries::Unmarked {
        mark_entries(message);
    }
    let nested = message.types.messages.iter().rev();
    let nested =
        nested.take_while(|nested| entries != Entries::Trailing || entry_types(nested).is_some());
    let maps = nested.filter_map(|entry| Some((entry.full_name.clone(), map_type(entry)?)));
    let maps: BTreeMap<_, _> = maps.collect();
    let mut restored = BTreeSet::new();
    for field in &mut message.fields {
        if let (Some(Label::Repeated), Type::Named(name)) = (field.label, &field.ty)
            && let Some((entry_name, map)) = maps.get_key_value(&*name.full)
        {
            field.label = None;
            field.ty = map.clone();
            restored.insert(entry_name);
        }
    }
    let nested = &mut message.types.messages;
    nested.retain(|nested| !restored.contains(&nested.full_name));
    if entries != Entries::Trailing {
        nested.retain(|nested| {
            !(nested.name.starts_with(GROUP_PLACEHOLDER) && nested.fields.is_empty())
        });
    }
}

/// Adds the option `map_entry` to messages that look like map entries. The option can be missing because Karapace
/// stores the map entries of a descriptor as ordinary messages.
fn mark_entries(message: &mut Message) {
    let names = message
        .fields
        .iter()
        .map(|field| map_entry_name(&field.name));
    let names: BTreeSet<_> = names.collect();
    for entry in &mut message.types.messages {
        let fields = entry.fields.iter().map(|field| (&*field.name, field.label));
        let is_entry = names.contains(&entry.name)
            && entry.oneofs.is_empty()
            && entry.types.messages.is_empty()
            && fields
                .map(|(name, label)| (name, label.unwrap_or(Label::Optional)))
                .eq([("key", Label::Optional), ("value", Label::Optional)]);
        if is_entry {
            let marker = Setting::standard("map_entry", Value::Word("true".into()));
            entry.options.push(marker);
        }
    }
}

fn map_type(entry: &Message) -> Option<Type> {
    let (key, value) = entry_types(entry)?;
    Some(Type::Map(key.clone().into(), value.clone().into()))
}

/// The types of the key and the value, if the message is the entry of a map.
pub(super) fn entry_types(entry: &Message) -> Option<(&Type, &Type)> {
    let is_marker = |s: &Setting| s.is("map_entry") && s.value == Value::Word("true".into());
    let [key, value] = entry.fields.as_slice() else {
        return None;
    };
    let is_map = entry.options.iter().any(is_marker)
        && (key.number, value.number) == (1, 2)
        && matches!(key.ty, Type::Scalar(_))
        && matches!(value.ty, Type::Scalar(_) | Type::Named(_));
    is_map.then_some((&key.ty, &value.ty))
}

fn split_and_sort(statements: &mut Vec<Vec<Reserved>>) {
    let items = take(statements).into_iter().flatten();
    *statements = items.map(|item| vec![item]).collect();
    statements.sort();
}

fn merge_extends(extends: &mut Vec<Extend>) {
    let blocks = take(extends).into_iter();
    let blocks = blocks.map(|extend| (extend.extendee.full.to_string(), extend));
    for blocks in group_by_key(blocks).into_values() {
        extends.extend(blocks.into_iter().reduce(|mut first, next| {
            first.fields.extend(next.fields);
            first
        }));
    }
    extends.iter_mut().for_each(|e| qualify(&mut e.extendee));
}

/// Returns the options sorted, merged and in a normal form. A declared custom option gets its full name, and `(a).b =
/// 1` becomes `(a) = { b: 1 }`.
pub(super) fn resolved_options(mut settings: Vec<Setting>) -> Vec<Setting> {
    for setting in &mut settings {
        if let Some(extension) = &setting.extension {
            setting.name = extension.full_name[1..].to_owned();
            for part in take(&mut setting.path).into_iter().rev() {
                let key = part.replace('(', "[").replace(')', "]");
                let inner = std::mem::replace(&mut setting.value, Value::List(Vec::new()));
                setting.value = Value::Message(vec![(key, inner)]);
            }
        }
    }
    settings.sort_by(|a, b| a.name.cmp(&b.name));
    let mut resolved = Vec::with_capacity(settings.len());
    for run in settings.chunk_by(|a, b| a.name == b.name && is_part(a) && is_part(b)) {
        let value = merged(run.iter().map(|setting| setting.value.clone()).collect());
        resolved.push(Setting {
            value: normal_value(value),
            ..run[0].clone()
        });
    }
    resolved
}

/// Whether the setting may be one of several settings that each set a part of the same message-valued option.
fn is_part(setting: &Setting) -> bool {
    let is_single = setting.extension.as_ref().is_some_and(|e| !e.is_repeated);
    is_single && matches!(setting.value, Value::Message(_))
}

fn merged(values: Vec<Value>) -> Value {
    if values.len() == 1 || !values.iter().all(|v| matches!(v, Value::Message(_))) {
        return join(values);
    }
    let entries = values.into_iter().flat_map(|value| match value {
        Value::Message(entries) => entries,
        _ => Vec::new(),
    });
    let entries = group_by_key(entries).into_iter().map(|(key, values)| {
        // The entries of a map, such as Confluent's `params`, must not be merged with each other.
        let is_entry = |v: &Value| matches!(v, Value::Message(e) if e.iter().any(|e| e.0 == "key"));
        let combine = if values.iter().all(is_entry) {
            join
        } else {
            merged
        };
        (key, combine(values))
    });
    Value::Message(entries.collect())
}

fn normal_value(value: Value) -> Value {
    match value {
        Value::Word(word) => Value::Word(normal_number(&word).unwrap_or(word)),
        Value::String(_) => value,
        Value::List(items) => match <[Value; 1]>::try_from(items) {
            Ok([only]) => normal_value(only),
            Err(items) => Value::List(items.into_iter().map(normal_value).collect()),
        },
        Value::Message(mut entries) => {
            entries.sort_by(|a, b| a.0.cmp(&b.0));
            let entries = entries.into_iter();
            Value::Message(entries.map(|(key, v)| (key, normal_value(v))).collect())
        }
    }
}

/// Returns the shortest decimal spelling of `word`, or `None` if it is not a finite number.
pub(super) fn normal_number(word: &str) -> Option<String> {
    let (sign, digits) = word.strip_prefix('-').map_or(("", word), |d| ("-", d));
    let digits = digits.to_ascii_lowercase();
    let integer = match (digits.strip_prefix("0x"), digits.strip_prefix('0')) {
        (Some(hexadecimal), _) => u64::from_str_radix(hexadecimal, 16),
        (None, Some(octal)) => u64::from_str_radix(octal, 8),
        (None, None) => digits.parse(),
    };
    if let Ok(integer) = integer {
        return Some(format!("{sign}{integer}"));
    }
    let float = digits.parse::<f64>().ok().filter(|f| f.is_finite())?;
    Some(if float == 0.0 || (1e-9..1e18).contains(&float) {
        format!("{sign}{float}")
    } else {
        format!("{sign}{float:e}")
    })
}
