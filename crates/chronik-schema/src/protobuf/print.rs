//! Prints a file in the layout of Confluent's registry. The output must match Confluent's byte for byte, because schema
//! ids and GUIDs depend on the text. Out of scope: sorting, which `normalize` does on the tree.

use prost_types::field_descriptor_proto::Label;

use super::model::{
    Enum, Extend, FIELD_NUMBER_MAX, Field, File, ImportKind, Message, Oneof, Reserved, Service,
    Setting, Type, Types, Value,
};

pub(super) fn print(file: &File) -> String {
    let mut printer = Printer::default();
    printer.file(file);
    printer.text
}

/// Returns a type as it is written in a field declaration.
pub(super) fn type_text(ty: &Type) -> String {
    match ty {
        Type::Scalar(scalar) => scalar.as_str_name()["TYPE_".len()..].to_ascii_lowercase(),
        Type::Named(name) => name.written.clone(),
        Type::Map(key, value) => format!("map<{}, {}>", type_text(key), type_text(value)),
        Type::Group(body) => format!("group {}", body.name),
    }
}

/// Returns the label with a trailing space, or an empty string if there is no label.
pub(super) fn label_text(label: Option<Label>) -> &'static str {
    match label {
        None => "",
        Some(Label::Optional) => "optional ",
        Some(Label::Required) => "required ",
        Some(Label::Repeated) => "repeated ",
    }
}

#[derive(Default)]
struct Printer {
    text: String,
    depth: usize,
}

impl Printer {
    fn file(&mut self, file: &File) {
        if let Some(syntax) = file.syntax {
            self.put(&format!("syntax = \"{}\";\n", syntax.name()));
        }
        if let Some(package) = &file.package {
            self.put(&format!("package {package};\n"));
        }
        let mut imports: Vec<_> = file.imports.iter().collect();
        imports.sort_by_key(|(kind, _)| kind);
        self.section(0, imports, |printer, (kind, name)| {
            let kind = match kind {
                ImportKind::Plain => "",
                ImportKind::Public => "public ",
                ImportKind::Weak => "weak ",
            };
            printer.put(&format!("import {kind}{};\n", quoted(name.as_bytes())));
        });
        self.section(0, &file.options, Self::option);
        self.types(0, &file.types);
        self.section(0, &file.services, Self::service);
    }

    fn types(&mut self, indent: usize, types: &Types) {
        if !types.messages.is_empty() || !types.enums.is_empty() {
            self.put("\n");
        }
        self.depth += indent;
        types.messages.iter().for_each(|m| self.message(m));
        types.enums.iter().for_each(|e| self.enumeration(e));
        self.depth -= indent;
        self.section(indent, &types.extends, Self::extend);
    }

    fn message(&mut self, message: &Message) {
        self.put(&format!("message {}", message.name));
        self.message_body(message);
    }

    fn message_body(&mut self, message: &Message) {
        self.put(" {");
        self.section(1, &message.reserved, |printer, items| {
            printer.ranges("reserved", items, FIELD_NUMBER_MAX);
        });
        self.section(1, &message.options, Self::option);
        let (groups, fields) = split_groups(&message.fields);
        self.section(1, fields, Self::field);
        self.section(1, &message.oneofs, Self::oneof);
        self.section(1, groups, Self::field);
        self.section(1, &message.extension_ranges, |printer, items| {
            printer.ranges("extensions", items, FIELD_NUMBER_MAX);
        });
        self.types(1, &message.types);
        self.put("}\n");
    }

    fn oneof(&mut self, oneof: &Oneof) {
        self.put(&format!("oneof {} {{", oneof.name));
        self.section(1, &oneof.options, Self::option);
        let (groups, fields) = split_groups(&oneof.fields);
        self.section(1, fields, Self::field);
        self.section(1, groups, Self::field);
        self.put("}\n");
    }

    fn field(&mut self, field: &Field) {
        self.put(label_text(field.label));
        self.put(&type_text(&field.ty));
        if field.group().is_none() {
            self.put(&format!(" {}", field.name));
        }
        self.put(&format!(" = {}", field.number));
        self.option_list(&field.options);
        match field.group() {
            Some(body) => self.message_body(body),
            None => self.put(";\n"),
        }
    }

    fn enumeration(&mut self, enumeration: &Enum) {
        self.put(&format!("enum {} {{", enumeration.name));
        if enumeration.reserved.len() + enumeration.options.len() + enumeration.values.len() > 0 {
            self.put("\n");
        }
        self.depth += 1;
        for items in &enumeration.reserved {
            self.ranges("reserved", items, i32::MAX);
        }
        enumeration.options.iter().for_each(|o| self.option(o));
        for value in &enumeration.values {
            self.put(&format!("{} = {}", value.name, value.number));
            self.option_list(&value.options);
            self.put(";\n");
        }
        self.depth -= 1;
        self.put("}\n");
    }

    fn extend(&mut self, extend: &Extend) {
        self.put(&format!("extend {} {{", extend.extendee.written));
        self.section(1, &extend.fields, Self::field);
        self.put("}\n");
    }

    fn service(&mut self, service: &Service) {
        self.put(&format!("service {} {{", service.name));
        self.section(1, &service.options, Self::option);
        self.section(1, &service.methods, |printer, method| {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            printer.put(&format!(
                "rpc {} ({}{}) returns ({}{})",
                method.name,
                stream(method.is_input_stream),
                method.input.written,
                stream(method.is_output_stream),
                method.output.written,
            ));
            if !method.options.is_empty() {
                printer.put(" {");
                printer.section(1, &method.options, Self::option);
                printer.put("}");
            }
            printer.put(";\n");
        });
        self.put("}\n");
    }

    fn ranges(&mut self, keyword: &str, items: &[Reserved], max: i32) {
        let items = items.iter().map(|item| match item {
            Reserved::Range(start, end) if start == end => start.to_string(),
            Reserved::Range(start, end) if *end == max => format!("{start} to max"),
            Reserved::Range(start, end) => format!("{start} to {end}"),
            Reserved::Name(name) => quoted(name.as_bytes()),
        });
        let items = items.collect::<Vec<_>>().join(", ");
        self.put(&format!("{keyword} {items};\n"));
    }

    fn option(&mut self, setting: &Setting) {
        self.put("option ");
        self.setting(setting);
        self.put(";\n");
    }

    fn option_list(&mut self, settings: &[Setting]) {
        match settings {
            [] => {}
            [only] => {
                self.put(" [");
                self.setting(only);
                self.put("]");
            }
            _ => self.list(" [\n", settings, "]", Self::setting),
        }
    }

    fn setting(&mut self, setting: &Setting) {
        if setting.is_custom {
            self.put(&format!("({})", setting.name));
        } else {
            self.put(&setting.name);
        }
        for part in &setting.path {
            self.put(&format!(".{part}"));
        }
        self.put(" = ");
        self.value(&setting.value);
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Word(word) => self.put(word),
            Value::String(bytes) => self.put(&quoted(bytes)),
            Value::List(items) => self.list("[\n", items, "]", Self::value),
            Value::Message(entries) => self.list("{\n", entries, "}", |printer, (key, value)| {
                printer.put(&format!("{key}: "));
                printer.value(value);
            }),
        }
    }

    /// Prints the items one per line, separated by commas.
    fn list<T>(&mut self, open: &str, items: &[T], close: &str, print: impl Fn(&mut Self, &T)) {
        self.put(open);
        self.depth += 1;
        for (index, item) in items.iter().enumerate() {
            print(self, item);
            self.put(if index + 1 < items.len() { ",\n" } else { "\n" });
        }
        self.depth -= 1;
        self.put(close);
    }

    /// Prints a line break and then the items. Prints nothing if there are no items.
    fn section<T>(
        &mut self,
        indent: usize,
        items: impl IntoIterator<Item = T>,
        print: impl Fn(&mut Self, T),
    ) {
        let mut items = items.into_iter().peekable();
        if items.peek().is_some() {
            self.put("\n");
        }
        self.depth += indent;
        items.for_each(|item| print(self, item));
        self.depth -= indent;
    }

    /// Appends `text`, indenting each new line, even an empty one. `text` may contain a line break only at its end.
    fn put(&mut self, text: &str) {
        if self.text.ends_with('\n') {
            self.text.extend(std::iter::repeat_n("  ", self.depth));
        }
        self.text.push_str(text);
    }
}

fn split_groups(fields: &[Field]) -> (Vec<&Field>, Vec<&Field>) {
    fields.iter().partition(|field| field.group().is_some())
}

fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match "\x07\x08\x0c\n\r\t\x0b\\'\"".find(character) {
                Some(index) => text.extend(['\\', char::from(b"abfnrtv\\'\""[index])]),
                None if character == '\0' => text.push_str("\\000"),
                None => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    text + "\""
}
