//! How Parquet stores a schema: its leaf columns, and the definition and repetition levels of each field.

use std::ops::Range;
use std::sync::Arc;

use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::schema::types::{Type as ParquetType, TypePtr};

use super::column::DECIMAL_BYTES;
use crate::schema::{DECIMAL_PRECISION, Field, Member};
use crate::{Invalid, Nested, Primitive, Schema, Type};

pub(super) struct Layout {
    pub(super) fields: Vec<Node>,
    pub(super) leaves: Vec<Leaf>,
}

pub(super) struct Leaf {
    pub(super) id: i32,
    pub(super) kind: Primitive,
}

pub(super) struct Node {
    pub(super) id: i32,
    pub(super) required: bool,
    /// The definition level of a non-null value.
    pub(super) definition: i16,
    /// The number of lists and maps that enclose this node.
    pub(super) repetition: i16,
    /// The positions of this node's leaf columns.
    pub(super) leaves: Range<usize>,
    pub(super) shape: Shape,
}

pub(super) enum Shape {
    Leaf,
    Struct(Vec<Node>),
    /// A list with its element, or a map with its key and value.
    Repeated(Vec<Node>),
}

impl Layout {
    pub(super) fn of(schema: &Schema) -> Result<(Self, TypePtr), Invalid> {
        let mut leaves = Vec::new();
        let members = schema.fields.iter().map(Field::member).collect();
        let (fields, types) = nodes(members, 0, 0, &mut leaves)?;
        let message = ParquetType::group_type_builder("table").with_fields(types);
        Ok((Self { fields, leaves }, Arc::new(message.build()?)))
    }

    /// The structs, lists and maps that enclose a column, outermost first.
    pub(super) fn ancestors(&self, leaf: usize) -> Vec<&Node> {
        let mut ancestors = Vec::new();
        let mut level = &self.fields;
        while let Some(node) = level.iter().find(|node| node.leaves.contains(&leaf))
            && let Shape::Struct(below) | Shape::Repeated(below) = &node.shape
        {
            ancestors.push(node);
            level = below;
        }
        ancestors
    }
}

fn nodes(
    members: Vec<Member<'_>>,
    definition: i16,
    repetition: i16,
    leaves: &mut Vec<Leaf>,
) -> Result<(Vec<Node>, Vec<TypePtr>), Invalid> {
    if members.is_empty() {
        return Err(Invalid::new("a struct has no fields"));
    }
    let node = |member| node(member, definition, repetition, leaves);
    members.into_iter().map(node).collect()
}

/// Builds the node and the Parquet type for `member`. `definition` and `repetition` are the levels of the member's
/// parent.
fn node(
    member: Member<'_>,
    definition: i16,
    repetition: i16,
    leaves: &mut Vec<Leaf>,
) -> Result<(Node, TypePtr), Invalid> {
    let first = leaves.len();
    let definition = definition + i16::from(!member.required);
    let occurrence = if member.required {
        Repetition::REQUIRED
    } else {
        Repetition::OPTIONAL
    };
    let group = ParquetType::group_type_builder(member.name)
        .with_repetition(occurrence)
        .with_id(Some(member.id));
    let (shape, parquet) = match member.kind {
        Type::Primitive(kind) => {
            leaves.push(Leaf {
                id: member.id,
                kind: *kind,
            });
            (Shape::Leaf, primitive(member, *kind, occurrence)?)
        }
        Type::Nested(nested @ Nested::Struct { .. }) => {
            let (fields, types) = nodes(nested.members(), definition, repetition, leaves)?;
            (Shape::Struct(fields), group.with_fields(types).build()?)
        }
        Type::Nested(nested @ (Nested::List { .. } | Nested::Map { .. })) => {
            let (name, logical) = match nested {
                Nested::Map { .. } => ("key_value", LogicalType::Map),
                Nested::List { .. } | Nested::Struct { .. } => ("list", LogicalType::List),
            };
            let (parts, types) = nodes(nested.members(), definition + 1, repetition + 1, leaves)?;
            let repeated = ParquetType::group_type_builder(name)
                .with_repetition(Repetition::REPEATED)
                .with_fields(types);
            let group = group
                .with_logical_type(Some(logical))
                .with_fields(vec![Arc::new(repeated.build()?)]);
            (Shape::Repeated(parts), group.build()?)
        }
    };
    let node = Node {
        id: member.id,
        required: member.required,
        definition,
        repetition,
        leaves: first..leaves.len(),
        shape,
    };
    Ok((node, Arc::new(parquet)))
}

fn primitive(
    member: Member<'_>,
    kind: Primitive,
    occurrence: Repetition,
) -> Result<ParquetType, Invalid> {
    let of = |physical, logical| {
        ParquetType::primitive_type_builder(member.name, physical).with_logical_type(logical)
    };
    let timestamp = |is_utc| Some(LogicalType::timestamp(is_utc, TimeUnit::MICROS));
    let builder = match kind {
        Primitive::Boolean => of(Physical::BOOLEAN, None),
        Primitive::Int => of(Physical::INT32, None),
        Primitive::Long => of(Physical::INT64, None),
        Primitive::Double => of(Physical::DOUBLE, None),
        Primitive::Decimal { scale } => {
            let scale = scale.into();
            let precision = DECIMAL_PRECISION.into();
            let logical = LogicalType::decimal(scale, precision);
            of(Physical::FIXED_LEN_BYTE_ARRAY, Some(logical))
                .with_length(DECIMAL_BYTES)
                .with_precision(precision)
                .with_scale(scale)
        }
        Primitive::Date => of(Physical::INT32, Some(LogicalType::Date)),
        Primitive::Timestamp => of(Physical::INT64, timestamp(false)),
        Primitive::TimestampTz => of(Physical::INT64, timestamp(true)),
        Primitive::String => of(Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Primitive::Binary => of(Physical::BYTE_ARRAY, None),
    };
    let builder = builder.with_repetition(occurrence).with_id(Some(member.id));
    Ok(builder.build()?)
}
