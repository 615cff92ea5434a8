//! Writes a linked file as a `FileDescriptorProto` in base64, for `format=serialized`.
//!
//! The layout is that of Confluent's registry: the file is named `default`, type names stay as
//! they were written, and the fields of oneofs come first.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type as WireType};

use super::model::{
    Enum, Field, File, ImportKind, Message, Reserved, Service, Setting, Syntax, Type, Types, Value,
    map_entry_name,
};
use super::{builtin, descriptor, known_options, normalize};

pub(super) fn encode(file: &File, references: &[(String, File)]) -> String {
    let encoder = Encoder {
        is_proto3: file.syntax == Some(Syntax::Proto3),
    };
    let types = encoder.types(&file.types);
    let mut proto = descriptor::File {
        name: Some("default".to_owned()),
        package: file.package.clone(),
        messages: types.messages,
        enums: types.enums,
        extensions: types.extensions,
        services: file.services.iter().map(service).collect(),
        options: known_options::encode(known_options::FILE, &file.options),
        syntax: file.syntax.map(|syntax| syntax.name().to_owned()),
        ..Default::default()
    };
    // Add the built-in files that the schema uses to its imports, and drop unknown imports. A client fails to link the
    // descriptor if a needed import is missing or if a listed import cannot be found.
    let references: BTreeSet<_> = references.iter().map(|(name, _)| name.as_str()).collect();
    let written = file.imports.iter().map(|(kind, n)| (*kind, n.as_str()));
    let implied = file.builtins_used.iter().map(|n| (ImportKind::Plain, *n));
    let mut seen = BTreeSet::new();
    let imports = written.chain(implied).filter(|(_, name)| {
        (references.contains(name) || builtin::exists(name)) && seen.insert(*name)
    });
    for (index, (kind, name)) in (0..).zip(imports) {
        proto.dependency.push(name.to_owned());
        match kind {
            ImportKind::Plain => {}
            ImportKind::Public => proto.public_dependency.push(index),
            ImportKind::Weak => proto.weak_dependency.push(index),
        }
    }
    STANDARD.encode(proto.encode_to_vec())
}

struct Encoder {
    is_proto3: bool,
}

impl Encoder {
    /// Returns a message descriptor that serves only as a container for `types`.
    fn types(&self, types: &Types) -> descriptor::Message {
        let mut proto = descriptor::Message {
            messages: types.messages.iter().map(|m| self.message(m)).collect(),
            enums: types.enums.iter().map(|e| self.enumeration(e)).collect(),
            ..Default::default()
        };
        for extend in &types.extends {
            for field in &extend.fields {
                proto.extensions.push(descriptor::Field {
                    extendee: Some(extend.extendee.written.clone()),
                    ..self.field(field, &mut proto.messages)
                });
            }
        }
        proto
    }

    fn message(&self, message: &Message) -> descriptor::Message {
        let mut proto = descriptor::Message {
            name: Some(message.name.clone()),
            extension_ranges: ranges(&message.extension_ranges, 1),
            options: known_options::encode(known_options::MESSAGE, &message.options),
            reserved_ranges: ranges(&message.reserved, 1),
            reserved_names: names(&message.reserved),
            ..self.types(&message.types)
        };
        for oneof in &message.oneofs {
            let oneof_index = add_oneof(&mut proto, oneof.name.clone());
            for field in &oneof.fields {
                proto.fields.push(descriptor::Field {
                    label: Some(Label::Optional.into()),
                    oneof_index,
                    ..self.field(field, &mut proto.messages)
                });
            }
        }
        for field in &message.fields {
            let mut encoded = self.field(field, &mut proto.messages);
            if encoded.proto3_optional() {
                encoded.oneof_index = add_oneof(&mut proto, format!("_{}", field.name));
            }
            proto.fields.push(encoded);
        }
        proto
    }

    fn enumeration(&self, enumeration: &Enum) -> descriptor::Enum {
        let mut values: Vec<_> = enumeration.values.iter().collect();
        // Move the zero value to the front. Normalization sorts negative values first, but a client can link a proto3
        // enum only if its first value is zero.
        if self.is_proto3
            && let Some(zero) = values.iter().position(|value| value.number == 0)
        {
            values[..=zero].rotate_right(1);
        }
        let values = values.into_iter().map(|value| descriptor::EnumValue {
            name: Some(value.name.clone()),
            number: Some(value.number),
            options: known_options::encode(known_options::ENUM_VALUE, &value.options),
        });
        descriptor::Enum {
            name: Some(enumeration.name.clone()),
            values: values.collect(),
            options: known_options::encode(known_options::ENUM, &enumeration.options),
            reserved_ranges: ranges(&enumeration.reserved, 0),
            reserved_names: names(&enumeration.reserved),
        }
    }

    /// Encodes a field. For a map or a group, also adds its message to `nested`.
    fn field(&self, field: &Field, nested: &mut Vec<descriptor::Message>) -> descriptor::Field {
        let mut label = field.label;
        let (wire_type, type_name) = match &field.ty {
            Type::Scalar(scalar) => (*scalar, None),
            Type::Named(name) if name.is_enum => (WireType::Enum, Some(name.written.clone())),
            Type::Named(name) => (WireType::Message, Some(name.written.clone())),
            Type::Group(body) => {
                nested.push(self.message(body));
                (WireType::Group, Some(body.name.clone()))
            }
            Type::Map(key, value) => {
                label = Some(Label::Repeated);
                nested.push(self.message(&map_entry(&field.name, key, value)));
                (WireType::Message, Some(map_entry_name(&field.name)))
            }
        };
        let special = |name| {
            let setting = field.options.iter().find(|setting| setting.is(name))?;
            option_text(&setting.value, name == "default", wire_type)
        };
        descriptor::Field {
            name: Some(field.name.clone()),
            number: Some(field.number),
            label: label.map(Into::into),
            wire_type: Some(wire_type.into()),
            type_name,
            default_value: special("default"),
            options: known_options::encode(known_options::FIELD, &field.options),
            json_name: special("json_name"),
            proto3_optional: (self.is_proto3 && label == Some(Label::Optional)).then_some(true),
            ..Default::default()
        }
    }
}

/// The value of `default` or `json_name` as a descriptor holds it.
fn option_text(value: &Value, is_default: bool, wire_type: WireType) -> Option<String> {
    match value {
        Value::String(bytes) if is_default && wire_type == WireType::Bytes => {
            let escaped = bytes.iter().map(|&byte| match byte {
                b' '..=b'~' | b'\n' | b'\r' | b'\t' => byte.escape_ascii().to_string(),
                _ => format!("\\{byte:03o}"),
            });
            Some(escaped.collect())
        }
        Value::String(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        Value::Word(word) => normalize::normal_number(word).or_else(|| Some(word.clone())),
        Value::List(_) | Value::Message(_) => None,
    }
}

fn add_oneof(message: &mut descriptor::Message, name: String) -> Option<i32> {
    message.oneofs.push(descriptor::Oneof {
        name: Some(name),
        options: Some(Vec::new()),
    });
    i32::try_from(message.oneofs.len() - 1).ok()
}

fn map_entry(field_name: &str, key: &Type, value: &Type) -> Message {
    let field = |name: &str, number, ty: &Type| Field {
        label: None,
        ty: ty.clone(),
        name: name.to_owned(),
        number,
        options: Vec::new(),
    };
    Message {
        name: map_entry_name(field_name),
        options: vec![Setting::standard("map_entry", Value::Word("true".into()))],
        fields: vec![field("key", 1, key), field("value", 2, value)],
        ..Message::default()
    }
}

fn service(service: &Service) -> descriptor::Service {
    let methods = service.methods.iter().map(|method| descriptor::Method {
        name: Some(method.name.clone()),
        input_type: Some(method.input.written.clone()),
        output_type: Some(method.output.written.clone()),
        options: known_options::encode(known_options::METHOD, &method.options),
        client_streaming: method.is_input_stream.then_some(true),
        server_streaming: method.is_output_stream.then_some(true),
    });
    descriptor::Service {
        name: Some(service.name.clone()),
        methods: methods.collect(),
        options: known_options::encode(known_options::SERVICE, &service.options),
    }
}

/// Converts the number ranges in `statements` to descriptor ranges. `past_end` is added to the end of each range: 1 if
/// the descriptor's end is exclusive, otherwise 0.
fn ranges(statements: &[Vec<Reserved>], past_end: i32) -> Vec<descriptor::Range> {
    let ranges = statements.iter().flatten().filter_map(|item| match item {
        Reserved::Range(start, end) => Some(descriptor::Range {
            start: Some(*start),
            end: Some(end.saturating_add(past_end)),
        }),
        Reserved::Name(_) => None,
    });
    ranges.collect()
}

fn names(statements: &[Vec<Reserved>]) -> Vec<String> {
    let names = statements.iter().flatten().filter_map(|item| match item {
        Reserved::Name(name) => Some(name.clone()),
        Reserved::Range(..) => None,
    });
    names.collect()
}
