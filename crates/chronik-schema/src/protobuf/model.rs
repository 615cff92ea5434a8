//! A `.proto` file as a syntax tree. It keeps details that a descriptor would lose: the text of options, the labels as
//! they were written, and the grouping of statements. Out of scope: comments.

use prost_types::field_descriptor_proto::{Label, Type as WireType};

pub(super) const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Clone, Default)]
pub(super) struct File {
    /// `None` without a `syntax` statement, which means proto2.
    pub syntax: Option<Syntax>,
    pub package: Option<String>,
    pub imports: Vec<(ImportKind, String)>,
    pub options: Vec<Setting>,
    pub types: Types,
    pub services: Vec<Service>,
    /// The built-in files whose types this file uses. Set by linking.
    pub builtins_used: std::collections::BTreeSet<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
}

impl Syntax {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
        }
    }
}

/// The kind of an import. The variants are in the order in which imports are printed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Plain,
    Public,
    Weak,
}

/// The declarations that both a file and a message can contain.
#[derive(Clone, Default)]
pub(super) struct Types {
    /// The messages in declaration order. This order must never change, because records identify their message by its
    /// index.
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub extends: Vec<Extend>,
}

#[derive(Clone, Default)]
pub(super) struct Message {
    pub name: String,
    /// The full name with a leading dot. Set by linking.
    pub full_name: String,
    pub reserved: Vec<Vec<Reserved>>,
    pub options: Vec<Setting>,
    /// The fields outside of oneofs.
    pub fields: Vec<Field>,
    pub oneofs: Vec<Oneof>,
    pub extension_ranges: Vec<Vec<Reserved>>,
    pub types: Types,
}

impl Message {
    /// Every field, with the oneof that it is in.
    pub(super) fn all_fields(&self) -> impl Iterator<Item = (&Field, Option<&Oneof>)> {
        let oneofs = self.oneofs.iter();
        let members = oneofs.flat_map(|oneof| oneof.fields.iter().map(move |f| (f, Some(oneof))));
        self.fields.iter().map(|f| (f, None)).chain(members)
    }

    /// The bodies of the message's group fields.
    pub(super) fn groups(&self) -> impl Iterator<Item = &Message> {
        self.all_fields().filter_map(|(field, _)| field.group())
    }
}

/// One item of a `reserved` or `extensions` statement.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reserved {
    /// Both ends are inclusive.
    Range(i32, i32),
    Name(String),
}

#[derive(Clone)]
pub(super) struct Oneof {
    pub name: String,
    pub options: Vec<Setting>,
    pub fields: Vec<Field>,
}

#[derive(Clone)]
pub(super) struct Field {
    pub label: Option<Label>,
    pub ty: Type,
    /// The field's name. For a group, it is the group's name in lower case.
    pub name: String,
    pub number: i32,
    /// The field's options. `default` and `json_name` are included, and come last in that order until the options are
    /// sorted.
    pub options: Vec<Setting>,
}

impl Field {
    pub(super) fn group(&self) -> Option<&Message> {
        match &self.ty {
            Type::Group(body) => Some(body),
            _ => None,
        }
    }
}

#[derive(Clone)]
pub(super) enum Type {
    Scalar(WireType),
    Named(TypeName),
    /// The key is a scalar, and the value a scalar or a named type.
    Map(Box<Type>, Box<Type>),
    Group(Box<Message>),
}

#[derive(Clone)]
pub(super) struct TypeName {
    pub written: String,
    /// The full name with a leading dot. Linking sets this field and `is_enum`.
    pub full: std::sync::Arc<str>,
    pub is_enum: bool,
}

impl TypeName {
    pub(super) fn new(written: &str) -> Self {
        Self {
            written: written.to_owned(),
            full: Default::default(),
            is_enum: false,
        }
    }
}

#[derive(Clone)]
pub(super) struct Enum {
    pub name: String,
    pub reserved: Vec<Vec<Reserved>>,
    pub options: Vec<Setting>,
    pub values: Vec<EnumValue>,
}

#[derive(Clone)]
pub(super) struct EnumValue {
    pub name: String,
    pub number: i32,
    pub options: Vec<Setting>,
}

#[derive(Clone)]
pub(super) struct Extend {
    pub extendee: TypeName,
    pub fields: Vec<Field>,
}

#[derive(Clone)]
pub(super) struct Service {
    pub name: String,
    pub options: Vec<Setting>,
    pub methods: Vec<Method>,
}

#[derive(Clone)]
pub(super) struct Method {
    pub name: String,
    pub input: TypeName,
    pub output: TypeName,
    pub is_input_stream: bool,
    pub is_output_stream: bool,
    pub options: Vec<Setting>,
}

/// One option: `name = value`, or `(name).path = value` for a custom one.
#[derive(Clone)]
pub(super) struct Setting {
    pub name: String,
    pub is_custom: bool,
    pub path: Vec<String>,
    pub value: Value,
    /// The declaration of a custom option, if linking found it.
    pub extension: Option<Extension>,
}

impl Setting {
    pub(super) fn standard(name: &str, value: Value) -> Self {
        Self {
            name: name.to_owned(),
            is_custom: false,
            path: Vec::new(),
            value,
            extension: None,
        }
    }

    pub(super) fn is(&self, name: &str) -> bool {
        !self.is_custom && self.path.is_empty() && self.name == name
    }
}

#[derive(Clone)]
pub(super) struct Extension {
    /// The full name with a leading dot.
    pub full_name: std::sync::Arc<str>,
    pub is_repeated: bool,
}

#[derive(Clone, PartialEq)]
pub(super) enum Value {
    /// A number, a boolean or an enum value, as it was written.
    Word(String),
    String(Vec<u8>),
    List(Vec<Value>),
    /// Each key occurs once; the values of a repeated key form a list.
    Message(Vec<(String, Value)>),
}

impl Value {
    /// The items of a list, or the value itself.
    pub(super) fn items(&self) -> &[Value] {
        match self {
            Self::List(items) => items,
            single => std::slice::from_ref(single),
        }
    }
}

/// Returns the default JSON name of a field: `by_id` becomes `byId`.
pub(super) fn json_name(field_name: &str) -> String {
    let mut parts = field_name.split('_');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |name, part| name + &capitalized(part))
}

/// The name of the entry message that represents a map field in a descriptor: `ByIdEntry` for `by_id`.
pub(super) fn map_entry_name(field_name: &str) -> String {
    capitalized(&json_name(field_name)) + "Entry"
}

fn capitalized(word: &str) -> String {
    let mut chars = word.chars();
    let first = chars.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(chars).collect()
}
