//! Reads a `FileDescriptorProto` in base64, as the serializers for Python, .NET and JavaScript send it. `prost` limits
//! its nesting. Out of scope: validation, which the caller does on the printed text.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type as WireType};

use super::known_options::{self, Known};
use super::model::{
    Enum, EnumValue, Extend, FIELD_NUMBER_MAX, Field, File, ImportKind, Message, Method, Oneof,
    Reserved, Service, Setting, Syntax, Type, TypeName, Types, Value,
};
use super::option_text::group_by_key;
use super::{descriptor, editions, tokens};
use crate::{DEPTH_MAX, Invalid};

/// The name prefix of an empty placeholder message, which takes the position of a group's message so that later
/// messages keep their indexes. The placeholder's index is appended to the prefix.
pub(super) const GROUP_PLACEHOLDER: &str = "GroupAtIndex";

/// Whether `text` consists only of base64 characters. Protobuf source text is never mistaken for base64, because every
/// statement has a `;` or a `{`.
pub(super) fn is_base64(text: &str) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=\n".contains(&byte);
    text.trim().bytes().all(is_digit)
}

pub(super) fn decode(text: &str) -> Result<File, Invalid> {
    let neither = |cause: String| {
        Invalid::new(format!(
            "the schema is neither Protobuf text nor a FileDescriptorProto in base64: {cause:.200}"
        ))
    };
    let digits = text.trim().trim_end_matches('=').replace('\n', "");
    let bytes = STANDARD_NO_PAD.decode(digits);
    let bytes = bytes.map_err(|error| neither(error.to_string()))?;
    let mut file = descriptor::File::decode(bytes.as_slice()).map_err(|error| {
        // The error lists every enclosing field before the cause, so only its last part is kept.
        let error = error.to_string();
        neither(error.rsplit(": ").next().unwrap_or_default().to_owned())
    })?;
    if file.encoded_len() == 0 {
        return Err(neither("it declares nothing".to_owned()));
    }
    if file.syntax() == "editions" {
        editions::lower(&mut file)?;
    }
    let syntax = match file.syntax() {
        "" => None,
        "proto2" => Some(Syntax::Proto2),
        "proto3" => Some(Syntax::Proto3),
        other => return Err(Invalid::new(format!("unknown syntax '{other:.40}'"))),
    };
    let scope = Scope {
        is_proto3: syntax == Some(Syntax::Proto3),
        depth: 0,
    };
    Ok(File {
        syntax,
        package: file.package.clone().filter(|package| !package.is_empty()),
        imports: imports(&file),
        options: options(known_options::FILE, file.options())?,
        types: scope.types(Nested::new(&file.messages), &file.enums, &file.extensions)?,
        services: each(&file.services, service)?,
        builtins_used: BTreeSet::new(),
    })
}

#[derive(Clone, Copy)]
struct Scope {
    is_proto3: bool,
    depth: usize,
}

/// The messages of one scope. A group field takes its message out of the list, so that each message is read once.
struct Nested<'a> {
    messages: Vec<Option<&'a descriptor::Message>>,
    indexes: BTreeMap<&'a str, usize>,
}

impl<'a> Nested<'a> {
    fn new(messages: &'a [descriptor::Message]) -> Self {
        Self {
            messages: messages.iter().map(Some).collect(),
            indexes: messages.iter().map(|m| m.name()).zip(0..).collect(),
        }
    }

    fn take(&mut self, type_name: &str) -> Option<&'a descriptor::Message> {
        self.messages[*self.indexes.get(type_name.rsplit('.').next()?)?].take()
    }
}

impl Scope {
    fn types(
        self,
        mut nested: Nested,
        enums: &[descriptor::Enum],
        extensions: &[descriptor::Field],
    ) -> Result<Types, Invalid> {
        let mut extends = Vec::new();
        let extensions = extensions.iter().map(|f| (f.extendee().to_owned(), f));
        for (extendee, fields) in group_by_key(extensions) {
            extends.push(Extend {
                extendee: TypeName::new(&extendee),
                fields: each(fields, |field| self.field(field, &mut nested))?,
            });
        }
        // A descriptor lists the message of a group among the other messages, but Protobuf text declares it within its
        // field. Put an empty placeholder at that position in the list, so that later messages keep their indexes.
        let last = nested.messages.iter().rposition(Option::is_some);
        let listed = nested
            .messages
            .into_iter()
            .take(last.map_or(0, |at| at + 1));
        let messages = each(listed.enumerate(), |(index, message)| match message {
            Some(message) => self.message(message),
            None => Ok(Message {
                name: format!("{GROUP_PLACEHOLDER}{index}"),
                ..Message::default()
            }),
        })?;
        Ok(Types {
            messages,
            enums: each(enums, enumeration)?,
            extends,
        })
    }

    fn message(mut self, message: &descriptor::Message) -> Result<Message, Invalid> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Invalid::new("the messages are nested too deeply"));
        }
        let mut nested = Nested::new(&message.messages);
        let oneofs = message.oneofs.iter().map(|oneof| Oneof {
            name: oneof.name().to_owned(),
            options: Vec::new(),
            fields: Vec::new(),
        });
        let mut oneofs: Vec<_> = oneofs.collect();
        let mut fields = Vec::new();
        for proto in &message.fields {
            let mut field = self.field(proto, &mut nested)?;
            let Some(index) = proto.oneof_index.filter(|_| !proto.proto3_optional()) else {
                fields.push(field);
                continue;
            };
            let oneof = usize::try_from(index).ok().and_then(|i| oneofs.get_mut(i));
            let oneof = oneof.ok_or_else(|| invalid_field(proto, "is in an unknown oneof"))?;
            field.label = None;
            oneof.fields.push(field);
        }
        oneofs.retain(|oneof| !oneof.fields.is_empty());
        let inclusive = |end: i32| end.saturating_sub(1).min(FIELD_NUMBER_MAX);
        Ok(Message {
            name: message.name().to_owned(),
            full_name: String::new(),
            reserved: reserved(&message.reserved_ranges, inclusive, &message.reserved_names),
            options: options(known_options::MESSAGE, message.options())?,
            fields,
            oneofs,
            extension_ranges: reserved(&message.extension_ranges, inclusive, &[]),
            types: self.types(nested, &message.enums, &message.extensions)?,
        })
    }

    fn field(self, field: &descriptor::Field, nested: &mut Nested) -> Result<Field, Invalid> {
        let wire_type = field.wire_type.and_then(|t| WireType::try_from(t).ok());
        let ty = match (wire_type, field.type_name()) {
            (Some(WireType::Group), name) => {
                let body = nested.take(name);
                let body = body.ok_or_else(|| invalid_field(field, "has no message of its own"))?;
                Type::Group(self.message(body)?.into())
            }
            (None | Some(WireType::Message | WireType::Enum), name) => match name {
                "" => return Err(invalid_field(field, "has no type")),
                name => Type::Named(TypeName::new(name)),
            },
            (Some(scalar), _) => Type::Scalar(scalar),
        };
        let label = Label::try_from(field.label()).unwrap_or(Label::Optional);
        let is_implied = label == Label::Optional && self.is_proto3 && !field.proto3_optional();
        let mut options = options(known_options::FIELD, field.options())?;
        if let Some(default) = &field.default_value {
            let value = match wire_type {
                Some(WireType::String) => Some(Value::String(default.clone().into_bytes())),
                Some(WireType::Bytes) => tokens::unescape(default).map(Value::String),
                _ => Some(Value::Word(default.clone())),
            };
            let value = value.ok_or_else(|| invalid_field(field, "has an invalid default"))?;
            options.push(Setting::standard("default", value));
        }
        if let Some(name) = field.json_name.clone() {
            options.push(Setting::standard("json_name", Value::String(name.into())));
        }
        Ok(Field {
            label: (!is_implied).then_some(label),
            ty,
            name: field.name().to_owned(),
            number: field.number(),
            options,
        })
    }
}

fn imports(file: &descriptor::File) -> Vec<(ImportKind, String)> {
    let public = file.public_dependency.iter();
    let weak = file.weak_dependency.iter().map(|i| (i, ImportKind::Weak));
    let kinds: BTreeMap<_, _> = public
        .map(|i| (i, ImportKind::Public))
        .chain(weak)
        .collect();
    let kind = |index| kinds.get(&index).copied().unwrap_or(ImportKind::Plain);
    (0..).map(kind).zip(file.dependency.clone()).collect()
}

fn enumeration(proto: &descriptor::Enum) -> Result<Enum, Invalid> {
    Ok(Enum {
        name: proto.name().to_owned(),
        reserved: reserved(&proto.reserved_ranges, |end| end, &proto.reserved_names),
        options: options(known_options::ENUM, proto.options())?,
        values: each(&proto.values, |value| {
            Ok(EnumValue {
                name: value.name().to_owned(),
                number: value.number(),
                options: options(known_options::ENUM_VALUE, value.options())?,
            })
        })?,
    })
}

fn service(service: &descriptor::Service) -> Result<Service, Invalid> {
    Ok(Service {
        name: service.name().to_owned(),
        options: options(known_options::SERVICE, service.options())?,
        methods: each(&service.methods, |method| {
            Ok(Method {
                name: method.name().to_owned(),
                input: TypeName::new(method.input_type()),
                output: TypeName::new(method.output_type()),
                is_input_stream: method.client_streaming(),
                is_output_stream: method.server_streaming(),
                options: options(known_options::METHOD, method.options())?,
            })
        })?,
    })
}

/// Returns one statement for each range and each name.
fn reserved(
    ranges: &[descriptor::Range],
    inclusive: fn(i32) -> i32,
    names: &[String],
) -> Vec<Vec<Reserved>> {
    let ranges = ranges.iter();
    let ranges = ranges.map(|range| Reserved::Range(range.start(), inclusive(range.end())));
    let names = names.iter().cloned().map(Reserved::Name);
    ranges.chain(names).map(|item| vec![item]).collect()
}

fn options(table: &[Known], bytes: &[u8]) -> Result<Vec<Setting>, Invalid> {
    known_options::decode(table, bytes)
        .ok_or_else(|| Invalid::new("the descriptor has options that cannot be decoded"))
}

fn each<P, T>(
    protos: impl IntoIterator<Item = P>,
    read: impl FnMut(P) -> Result<T, Invalid>,
) -> Result<Vec<T>, Invalid> {
    protos.into_iter().map(read).collect()
}

fn invalid_field(field: &descriptor::Field, cause: &str) -> Invalid {
    let name = field.name();
    Invalid::new(format!("the descriptor's field '{name:.100}' {cause}"))
}
