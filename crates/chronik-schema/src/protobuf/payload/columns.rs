//! The column types of Protobuf's messages. The fields of a oneof are columns of their message.

use prost_types::field_descriptor_proto::Type as Scalar;

use super::layout::{Field, Kind, Layout, Shape};
use super::well_known::{Form, Text};
use crate::columns::Walk;
use crate::{ColumnField, ColumnType, FieldIdentity};

pub(super) fn of_message(layout: &Layout, position: usize, walk: &mut Walk) -> ColumnType {
    let message = &layout.messages[position];
    let expanded = walk.visit(position, |walk| match message.form {
        Form::Object => walk.nested(|walk| {
            walk.count(message.fields.len());
            let owner: std::sync::Arc<str> = message.name.as_str().into();
            let fields = message.fields.iter();
            let fields = fields.map(|field| ColumnField {
                name: field.name.clone(),
                kind: of_field(layout, field, walk),
                identity: FieldIdentity::Number {
                    message: owner.clone(),
                    number: field.number,
                },
            });
            ColumnType::record(&message.name, fields.collect())
        }),
        Form::Wrapper => match message.fields[0].shape {
            // A wrapper of a map or a list is a `Struct` or a `ListValue`, which can hold any JSON.
            Shape::List { .. } | Shape::Map(_) => ColumnType::Json,
            _ => of_field(layout, &message.fields[0], walk),
        },
        Form::Value | Form::Any => ColumnType::Json,
        Form::Text(Text::Timestamp) => ColumnType::ZONED_TEXT,
        Form::Text(Text::Date) => ColumnType::Date { takes_days: false },
        Form::Text(Text::Duration | Text::TimeOfDay | Text::Decimal) => ColumnType::Symbol,
    });
    expanded.unwrap_or(ColumnType::Json)
}

fn of_field(layout: &Layout, field: &Field, walk: &mut Walk) -> ColumnType {
    match field.shape {
        Shape::List { .. } => {
            walk.nested(|walk| ColumnType::List(of_kind(layout, field.kind, walk).into()))
        }
        Shape::Map(entry) => {
            let value = layout.messages[entry].fields[1].kind;
            walk.nested(|walk| ColumnType::Map(of_kind(layout, value, walk).into()))
        }
        Shape::Implicit | Shape::Optional | Shape::Required | Shape::InOneof(_) => {
            of_kind(layout, field.kind, walk)
        }
    }
}

fn of_kind(layout: &Layout, kind: Kind, walk: &mut Walk) -> ColumnType {
    use Scalar as S;
    let scalar = match kind {
        Kind::Scalar(scalar) => scalar,
        // An enum uses `Symbol`, which accepts strings and numbers, because a value that has no name in the enum is
        // decoded as a number.
        Kind::Enum(_) => return ColumnType::Symbol,
        Kind::Message(position) | Kind::Group(position) => {
            return of_message(layout, position, walk);
        }
    };
    match scalar {
        S::Int32 | S::Sint32 | S::Sfixed32 | S::Uint32 | S::Fixed32 | S::Enum => ColumnType::Long,
        S::Int64 | S::Sint64 | S::Sfixed64 => ColumnType::Long,
        S::Uint64 | S::Fixed64 => ColumnType::Decimal { scale: 0 },
        S::Float | S::Double => ColumnType::Double,
        S::Bool => ColumnType::Boolean,
        S::String => ColumnType::Text,
        S::Bytes | S::Message | S::Group => ColumnType::Bytes,
    }
}
