//! Where the parts of one schema's values go in a table's row.

use std::collections::BTreeMap;

use chronik_schema::ColumnType;

#[derive(Debug)]
pub(crate) enum Binding {
    /// A column of a type that holds no others.
    Leaf(ColumnType),
    Record(Record),
    List(Items),
    Map(Items),
    /// As [`ColumnType::Branch`].
    Branch(String, Box<Binding>),
    /// A value that is no record, as the only field of a row.
    Whole(Record),
    /// Debezium's decimal in the struct that format 1 has made of it, which gains the field [`NUMBER`].
    DecimalParts(Record),
}

/// The elements of a list, or the values of a map.
#[derive(Debug)]
pub(crate) struct Items {
    pub(super) binding: Box<Binding>,
    /// Each item has an entry in this many of the table's columns, also a null one.
    pub(super) leaves: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Record {
    /// Each field's position in its struct; `None` if the table has no room for it.
    pub(super) fields: BTreeMap<String, Option<(usize, Binding)>>,
}

/// The field of [`Binding::Whole`].
pub(super) const WHOLE: &str = "value";

/// See [`Binding::DecimalParts`].
pub(super) const NUMBER: &str = "number";
