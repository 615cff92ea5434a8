//! Maps the parts of one schema's values to the columns of a table's row.

use std::collections::BTreeMap;

use chronik_schema::ColumnType;

#[derive(Debug)]
pub(crate) enum Binding {
    /// A column of a scalar type.
    Leaf(ColumnType),
    Record(Record),
    List(Items),
    Map(Items),
    /// The binding of a [`ColumnType::Branch`].
    Branch(String, Box<Binding>),
    /// A value that is not a record, stored as the only field of a row.
    Whole(Record),
    /// A Debezium decimal that format 1 stored as a struct. The struct gains the field [`NUMBER`].
    DecimalParts(Record),
}

/// The elements of a list, or the values of a map.
#[derive(Debug)]
pub(crate) struct Items {
    pub(super) binding: Box<Binding>,
    /// The number of leaf columns in which each item has an entry, even if the item is null.
    pub(super) leaves: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Record {
    /// Each field's position in its struct, and its binding; `None` if the table has reached its column limit.
    pub(super) fields: BTreeMap<String, Option<(usize, Binding)>>,
}

/// The name of the single field of [`Binding::Whole`].
pub(super) const WHOLE: &str = "value";

/// The name of the field that holds the decimal as text in a [`Binding::DecimalParts`] struct.
pub(super) const NUMBER: &str = "number";
