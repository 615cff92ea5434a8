//! The lookup tables for reading and writing records: every message that the file's messages can contain, with its
//! fields by number and by name.

use std::collections::BTreeMap;

use prost_types::field_descriptor_proto::{Label, Type as Scalar};

use super::raw::WireType;
use super::well_known::Form;
use crate::Invalid;
use crate::protobuf::model::{self, File, Syntax, Type, Types, Value};
use crate::protobuf::{builtin, normalize, print};

#[derive(Default)]
pub(crate) struct Layout {
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<Enum>,
    /// Indexes into `messages`, by full name without the leading dot.
    pub(super) positions: BTreeMap<String, usize>,
}

#[derive(Default)]
pub(super) struct Message {
    pub name: String,
    pub form: Form,
    /// The fields in the order in which the schema is printed, with extensions last.
    pub fields: Vec<Field>,
    /// Each field's number and its index in `fields`, sorted.
    by_number: Vec<(u32, usize)>,
    /// Indexes into `fields`, by name and by JSON name.
    pub by_name: BTreeMap<String, usize>,
    /// The indexes of the required fields, sorted.
    pub required: Vec<usize>,
    /// The indexes of the fields that have a value even if a record leaves them out.
    pub defaulted: Vec<usize>,
}

impl Message {
    pub(super) fn find(&self, number: u32) -> Option<usize> {
        let found = self.by_number.binary_search_by_key(&number, |(n, _)| *n);
        found.ok().map(|index| self.by_number[index].1)
    }

    fn add(&mut self, field: Field) {
        let index = self.fields.len();
        match field.shape {
            Shape::Required => self.required.push(index),
            Shape::Implicit | Shape::List { .. } | Shape::Map(_) => self.defaulted.push(index),
            Shape::Optional | Shape::InOneof(_) => {}
        }
        self.by_number.push((field.number, index));
        self.by_name.insert(field.name.clone(), index);
        self.fields.push(field);
    }
}

pub(super) struct Field {
    /// The field's name, or `[full.name]` for an extension.
    pub name: String,
    pub number: u32,
    pub kind: Kind,
    pub shape: Shape,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Scalar(Scalar),
    /// An index into [`Layout::enums`].
    Enum(usize),
    /// An index into [`Layout::messages`]. `Group` holds the same kind of index.
    Message(usize),
    Group(usize),
}

impl Kind {
    pub(super) fn wire_type(self) -> WireType {
        use Scalar as S;
        match self {
            Self::Scalar(S::Fixed32 | S::Sfixed32 | S::Float) => WireType::ThirtyTwoBit,
            Self::Scalar(S::Fixed64 | S::Sfixed64 | S::Double) => WireType::SixtyFourBit,
            Self::Scalar(S::String | S::Bytes) | Self::Message(_) => WireType::LengthDelimited,
            Self::Scalar(_) | Self::Enum(_) => WireType::Varint,
            Self::Group(_) => WireType::StartGroup,
        }
    }

    pub(super) fn is_packable(self) -> bool {
        !matches!(
            self.wire_type(),
            WireType::LengthDelimited | WireType::StartGroup
        )
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Shape {
    /// A proto3 field whose default value is indistinguishable from its absence.
    Implicit,
    Optional,
    Required,
    /// A member of the oneof that has this index in the message.
    InOneof(usize),
    List {
        is_packed: bool,
    },
    /// A map. Holds the index of the entry message, whose fields are the key and the value.
    Map(usize),
}

pub(super) struct Enum {
    pub name: String,
    /// The first declared name of each number.
    pub names: BTreeMap<i32, String>,
    pub numbers: BTreeMap<String, i32>,
    /// Whether it is `google.protobuf.NullValue`, which is `null` in JSON.
    pub is_null: bool,
}

impl Layout {
    /// Builds the layout. The files must already be linked.
    pub(crate) fn new(file: &File, imports: &[(String, File)]) -> Result<Self, Invalid> {
        let mut builder = Builder::default();
        builder.declare_file(file);
        let own: Vec<_> = builder.messages.keys().copied().collect();
        let others = imports.iter().chain(builtin::linked());
        others.for_each(|(_, file)| builder.declare_file(file));
        builder.add_with_contents(own)?;
        if builder.layout.messages.iter().any(|m| m.form == Form::Any) {
            builder.add_with_contents(builder.messages.keys().copied().collect())?;
        }
        Ok(builder.layout)
    }

    pub(super) fn position(&self, message: &model::Message) -> Result<usize, Invalid> {
        let position = self.positions.get(&message.full_name[1..]).copied();
        position.ok_or_else(|| undefined(&message.full_name))
    }

    pub(crate) fn message_name(&self, position: usize) -> Option<&str> {
        Some(&self.messages.get(position)?.name)
    }

    /// Returns the name of a field's type, for an error message.
    pub(super) fn type_name(&self, kind: Kind) -> String {
        match kind {
            Kind::Scalar(scalar) => print::type_text(&Type::Scalar(scalar)),
            Kind::Enum(index) => self.enums[index].name.clone(),
            Kind::Message(index) | Kind::Group(index) => self.messages[index].name.clone(),
        }
    }
}

/// A declaration, and whether its file is proto3.
type Declared<'a, T> = (&'a T, bool);

/// Builds a `Layout`. Its maps are keyed by full name with the leading dot. The first declaration of a name wins.
#[derive(Default)]
struct Builder<'a> {
    layout: Layout,
    messages: BTreeMap<&'a str, Declared<'a, model::Message>>,
    enums: BTreeMap<String, &'a model::Enum>,
    /// The extensions of each message by number, with their names.
    extensions: BTreeMap<&'a str, BTreeMap<i32, (String, Declared<'a, model::Field>)>>,
    enum_positions: BTreeMap<&'a str, usize>,
    /// The messages that have a position, but no fields yet.
    pending: Vec<(usize, Declared<'a, model::Message>)>,
}

impl<'a> Builder<'a> {
    fn declare_file(&mut self, file: &'a File) {
        let scope: String = file.package.iter().map(|p| format!(".{p}")).collect();
        self.declare_types(&scope, &file.types, file.syntax == Some(Syntax::Proto3));
    }

    fn declare_types(&mut self, scope: &str, types: &'a Types, is_proto3: bool) {
        for enumeration in &types.enums {
            let name = format!("{scope}.{}", enumeration.name);
            self.enums.entry(name).or_insert(enumeration);
        }
        for extend in &types.extends {
            for field in &extend.fields {
                let name = format!("{scope}.{}]", field.name).replacen('.', "[", 1);
                let fields = self.extensions.entry(&extend.extendee.full).or_default();
                fields
                    .entry(field.number)
                    .or_insert((name, (field, is_proto3)));
            }
        }
        let extensions = types.extends.iter().flat_map(|extend| &extend.fields);
        let groups = extensions.filter_map(model::Field::group);
        for message in types.messages.iter().chain(groups) {
            self.declare_message(message, is_proto3);
        }
    }

    fn declare_message(&mut self, message: &'a model::Message, is_proto3: bool) {
        self.messages
            .entry(&message.full_name)
            .or_insert((message, is_proto3));
        for group in message.groups() {
            self.declare_message(group, is_proto3);
        }
        self.declare_types(&message.full_name, &message.types, is_proto3);
    }

    /// Adds the named messages and all messages that they can contain. It uses a work list, so that a long chain of
    /// messages needs no recursion.
    fn add_with_contents(&mut self, names: Vec<&str>) -> Result<(), Invalid> {
        for name in names {
            self.message_position(name)?;
        }
        while let Some((position, (message, is_proto3))) = self.pending.pop() {
            self.layout.messages[position] = self.message(message, is_proto3)?;
        }
        Ok(())
    }

    fn message_position(&mut self, name: &str) -> Result<usize, Invalid> {
        if let Some(position) = self.layout.positions.get(&name[1..]) {
            return Ok(*position);
        }
        let declared = self.messages.get(name).ok_or_else(|| undefined(name))?;
        let position = self.layout.messages.len();
        self.layout.messages.push(Message::default());
        self.layout.positions.insert(name[1..].to_owned(), position);
        self.pending.push((position, *declared));
        Ok(position)
    }

    fn enum_position(&mut self, name: &'a str) -> Result<usize, Invalid> {
        if let Some(position) = self.enum_positions.get(name) {
            return Ok(*position);
        }
        let values = &self.enums.get(name).ok_or_else(|| undefined(name))?.values;
        let position = self.layout.enums.len();
        self.layout.enums.push(Enum {
            name: name[1..].to_owned(),
            names: values
                .iter()
                .rev()
                .map(|v| (v.number, v.name.clone()))
                .collect(),
            numbers: values.iter().map(|v| (v.name.clone(), v.number)).collect(),
            is_null: name == ".google.protobuf.NullValue",
        });
        self.enum_positions.insert(name, position);
        Ok(position)
    }

    fn message(&mut self, source: &'a model::Message, is_proto3: bool) -> Result<Message, Invalid> {
        let mut message = Message {
            name: source.full_name[1..].to_owned(),
            form: Form::of(source),
            ..Message::default()
        };
        for field in &source.fields {
            message.add(self.field(field, is_proto3)?);
        }
        for (index, oneof) in source.oneofs.iter().enumerate() {
            for field in &oneof.fields {
                message.add(Field {
                    shape: Shape::InOneof(index),
                    ..self.field(field, is_proto3)?
                });
            }
        }
        for (index, (field, _)) in source.all_fields().enumerate() {
            message.by_name.entry(json_name(field)).or_insert(index);
        }
        let mut extensions = self
            .extensions
            .remove(source.full_name.as_str())
            .unwrap_or_default();
        for (field, _) in source.all_fields() {
            extensions.remove(&field.number);
        }
        for (name, (field, is_proto3)) in extensions.into_values() {
            let mut field = self.field(field, is_proto3)?;
            if !matches!(field.shape, Shape::List { .. } | Shape::Map(_)) {
                field.shape = Shape::Optional;
            }
            // Keep the extension out of `defaulted`, so that it appears in the JSON only if the record contains it.
            let defaulted = message.defaulted.len();
            message.add(Field { name, ..field });
            message.defaulted.truncate(defaulted);
        }
        message.by_number.sort_unstable();
        Ok(message)
    }

    fn field(&mut self, field: &'a model::Field, is_proto3: bool) -> Result<Field, Invalid> {
        let (kind, shape) = match self.map_types(field) {
            Some((key, value)) => {
                let entry = self.map_entry(key, value)?;
                (Kind::Message(entry), Shape::Map(entry))
            }
            None => {
                let kind = self.kind(&field.ty)?;
                (kind, shape(field, kind, is_proto3))
            }
        };
        Ok(Field {
            name: field.name.clone(),
            number: field.number.unsigned_abs(),
            kind,
            shape,
        })
    }

    /// Returns the key and value types of a map field. A schema that came as a descriptor represents a map as a
    /// repeated entry message.
    fn map_types(&self, field: &'a model::Field) -> Option<(&'a Type, &'a Type)> {
        match &field.ty {
            Type::Map(key, value) => Some((key, value)),
            Type::Named(name) if field.label == Some(Label::Repeated) => {
                normalize::entry_types(self.messages.get(&*name.full)?.0)
            }
            Type::Named(_) | Type::Scalar(_) | Type::Group(_) => None,
        }
    }

    fn map_entry(&mut self, key: &'a Type, value: &'a Type) -> Result<usize, Invalid> {
        let mut entry = Message {
            name: "map entry".to_owned(),
            ..Message::default()
        };
        for (number, name, ty) in [(1, "key", key), (2, "value", value)] {
            entry.add(Field {
                name: name.to_owned(),
                number,
                kind: self.kind(ty)?,
                shape: Shape::Implicit,
            });
        }
        self.layout.messages.push(entry);
        Ok(self.layout.messages.len() - 1)
    }

    fn kind(&mut self, ty: &'a Type) -> Result<Kind, Invalid> {
        Ok(match ty {
            Type::Scalar(scalar) => Kind::Scalar(*scalar),
            Type::Named(name) if name.is_enum => Kind::Enum(self.enum_position(&name.full)?),
            Type::Named(name) => Kind::Message(self.message_position(&name.full)?),
            Type::Group(body) => Kind::Group(self.message_position(&body.full_name)?),
            Type::Map(key, value) => Kind::Message(self.map_entry(key, value)?),
        })
    }
}

fn shape(field: &model::Field, kind: Kind, is_proto3: bool) -> Shape {
    match (field.label, kind) {
        (Some(Label::Repeated), _) => {
            let option = field.options.iter().find(|setting| setting.is("packed"));
            let is_packed = option.map_or(is_proto3, |s| s.value == Value::Word("true".into()));
            Shape::List {
                is_packed: is_packed && kind.is_packable(),
            }
        }
        (Some(Label::Required), _) => Shape::Required,
        (None, Kind::Scalar(_) | Kind::Enum(_)) => Shape::Implicit,
        (Some(Label::Optional) | None, _) => Shape::Optional,
    }
}

fn json_name(field: &model::Field) -> String {
    let option = field.options.iter().find(|setting| setting.is("json_name"));
    match option.map(|setting| &setting.value) {
        Some(Value::String(name)) => String::from_utf8_lossy(name).into_owned(),
        _ => model::json_name(&field.name),
    }
}

/// Returns the error for a type that is missing from the layout. This can happen even after linking has found every
/// type, because the map entry messages of a referenced schema are then converted to map fields.
fn undefined(name: &str) -> Invalid {
    let name = &name[1..];
    Invalid::new(format!("'{name}' cannot be the type of a record or field"))
}
