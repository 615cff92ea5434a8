//! Reads and replaces the `tags` in the options `(confluent.message_meta)` and `(confluent.field_meta)`. Data contracts
//! select fields by these tags.

use std::collections::BTreeMap;

use super::model::{File, ImportKind, Message, Setting, Type, Value};
use super::{normalize, print};
use crate::{Parsed, Schema};

const META_FILE: &str = "confluent/meta.proto";

/// A message or field with its tags, as `(path without the package, is_field, tags)`.
type Tagged = (String, bool, Vec<String>);

impl Schema {
    /// Lists every message and field with its tags. The list is empty for Avro and JSON Schema.
    pub fn protobuf_tags(&self) -> Vec<Tagged> {
        let Parsed::Protobuf(schema) = &self.0 else {
            return Vec::new();
        };
        let mut all = Vec::new();
        walk(&mut schema.file.clone(), &mut |path, is_field, options| {
            all.push((path.to_owned(), is_field, tags(options, is_field)));
        });
        all
    }

    /// The canonical text, with the tags of the listed messages and fields replaced.
    pub fn with_protobuf_tags(&self, changes: &[Tagged]) -> String {
        let Parsed::Protobuf(schema) = &self.0 else {
            return self.canonical().to_owned();
        };
        let changes = changes.iter();
        let changes: BTreeMap<_, _> = changes.map(|c| ((c.0.clone(), c.1), &c.2)).collect();
        let mut file = schema.file.clone();
        let mut needs_import = false;
        walk(&mut file, &mut |path, is_field, options| {
            if let Some(new) = changes.get(&(path.to_owned(), is_field))
                && **new != tags(options, is_field)
            {
                replace_tags(options, is_field, new);
                needs_import |= !new.is_empty();
            }
        });
        if needs_import && file.imports.iter().all(|(_, name)| name != META_FILE) {
            file.imports.push((ImportKind::Plain, META_FILE.to_owned()));
        }
        print::print(&file)
    }
}

type Visit<'a> = &'a mut dyn FnMut(&str, bool, &mut Vec<Setting>);

fn walk(file: &mut File, visit: Visit) {
    for message in &mut file.types.messages {
        walk_message("", message, visit);
    }
}

fn walk_message(scope: &str, message: &mut Message, visit: Visit) {
    let path = format!("{scope}{}", message.name);
    visit(&path, false, &mut message.options);
    let scope = path + ".";
    let in_oneofs = message.oneofs.iter_mut().flat_map(|o| &mut o.fields);
    for field in message.fields.iter_mut().chain(in_oneofs) {
        visit(&format!("{scope}{}", field.name), true, &mut field.options);
        if let Type::Group(body) = &mut field.ty {
            walk_message(&scope, body, visit);
        }
    }
    for nested in &mut message.types.messages {
        walk_message(&scope, nested, visit);
    }
}

fn option_name(is_field: bool) -> &'static str {
    if is_field {
        "confluent.field_meta"
    } else {
        "confluent.message_meta"
    }
}

fn is_meta(setting: &Setting, is_field: bool) -> bool {
    let declaration = setting.extension.as_ref();
    declaration.is_some_and(|extension| extension.full_name[1..] == *option_name(is_field))
}

/// Returns the merged entries of the meta option, which can be written in several parts.
fn meta_entries(options: &[Setting], is_field: bool) -> Vec<(String, Value)> {
    let parts = options.iter().filter(|setting| is_meta(setting, is_field));
    let merged = normalize::resolved_options(parts.cloned().collect()).pop();
    match merged.map(|setting| setting.value) {
        Some(Value::Message(entries)) => entries,
        _ => Vec::new(),
    }
}

fn tags(options: &[Setting], is_field: bool) -> Vec<String> {
    let entries = meta_entries(options, is_field);
    let lists = entries.iter().filter(|(key, _)| key == "tags");
    let texts = lists.flat_map(|(_, list)| list.items());
    let texts = texts.filter_map(|item| match item {
        Value::String(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        _ => None,
    });
    texts.collect()
}

fn replace_tags(options: &mut Vec<Setting>, is_field: bool, tags: &[String]) {
    let mut entries = meta_entries(options, is_field);
    entries.retain(|(key, _)| key != "tags");
    if !tags.is_empty() {
        let items = tags.iter().map(|tag| Value::String(tag.clone().into()));
        entries.push(("tags".to_owned(), Value::List(items.collect())));
    }
    options.retain(|setting| !is_meta(setting, is_field));
    if !entries.is_empty() {
        // Insert the option before `default` and `json_name`, which must remain a field's last options.
        let end = options.partition_point(|s| !is_field || !(s.is("default") || s.is("json_name")));
        let setting = Setting {
            is_custom: true,
            ..Setting::standard(option_name(is_field), Value::Message(entries))
        };
        options.insert(end, setting);
    }
}
