//! Records which schema fields fill a table's columns, even after a rename. This mapping is stored with the table.

use std::collections::{BTreeMap, BTreeSet};

use chronik_iceberg::Field;
use chronik_schema::{ColumnField, FieldIdentity};
use serde::{Deserialize, Serialize};

use crate::rows::{self, OwnColumn};

/// The maximum number of field identities stored for one column. A limit is needed because many event types can share a
/// column. Fields beyond the limit find the column by name.
const IDENTITIES_MAX: usize = 256;

/// The facts about columns that the table's schema does not record, by column id.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Origins {
    /// The name of the field that a column was created for, if the column has a different name.
    pub(super) fields: BTreeMap<i32, String>,
    /// The string columns that hold JSON.
    pub(super) json: BTreeSet<i32>,
    pub(super) own: BTreeMap<i32, OwnColumn>,
    /// The identities of the fields that fill each column: `type.name`, plus `type#number` in Protobuf and `type~alias`
    /// in Avro.
    identities: BTreeMap<i32, BTreeSet<String>>,
    /// The other name of a column's field, if the field was renamed.
    pub(super) renamed: BTreeMap<i32, String>,
    /// For a column, the id of an earlier column of the same field.
    continues: BTreeMap<i32, i32>,
    /// Whether a schema from a registry has filled any columns.
    pub(super) needs_registry: bool,
    /// Whether the table had rows in format 1. If so, new rows also fill the columns that format 1 used, so that
    /// existing queries keep working.
    pub(super) has_format_1_rows: bool,
}

/// The positions of a struct's columns, by the names and the identities of their fields.
pub(super) struct Index(BTreeMap<String, Vec<usize>>);

/// The candidate columns for a field, in three lists of decreasing confidence. If two fields match the same column, the
/// field that has it in the earlier list gets it.
pub(super) struct Candidates {
    /// The most reliable matches. An Avro field is matched by its aliases. A Protobuf field is matched by its name
    /// within its message rather than by its number, because generated schemas renumber their fields.
    pub(super) certain: Vec<usize>,
    /// Columns matched by the field's name within its Avro record, or by its Protobuf number.
    pub(super) likely: Vec<usize>,
    pub(super) by_name: Vec<usize>,
}

fn name_key(name: &str) -> String {
    format!("={name}")
}

fn own_key(owner: &str, name: &str) -> String {
    format!("{owner:.200}.{name}")
}

fn alias_key(record: &str, alias: &str) -> String {
    format!("{record:.200}~{alias}")
}

fn number_key(message: &str, number: u32) -> String {
    format!("{message:.200}#{number}")
}

/// The identities of a field that are stored for its column.
fn identities(field: &ColumnField) -> Vec<String> {
    match &field.identity {
        FieldIdentity::Number { message, number } => {
            vec![own_key(message, &field.name), number_key(message, *number)]
        }
        FieldIdentity::Aliases { record, aliases } => {
            let former = aliases.iter().map(|alias| alias_key(record, alias));
            std::iter::once(own_key(record, &field.name))
                .chain(former)
                .collect()
        }
        FieldIdentity::Name => Vec::new(),
    }
}

impl Index {
    fn find(&self, keys: impl IntoIterator<Item = String>) -> Vec<usize> {
        keys.into_iter()
            .filter_map(|key| self.0.get(&key))
            .flatten()
            .copied()
            .collect()
    }

    pub(super) fn candidates(&self, field: &ColumnField) -> Candidates {
        let name = &field.name;
        let mut found = Candidates {
            certain: Vec::new(),
            likely: Vec::new(),
            by_name: self.find([name_key(name)]),
        };
        match &field.identity {
            FieldIdentity::Name => {}
            FieldIdentity::Number { message, number } => {
                found.certain = self.find([own_key(message, name)]);
                if found.certain.is_empty() {
                    found.likely = self.find([number_key(message, *number)]);
                }
            }
            FieldIdentity::Aliases { record, aliases } if aliases.is_empty() => {
                // A renamed field keeps its column, even if another field now uses its former name.
                let renamed = self.find([alias_key(record, name)]);
                if renamed.is_empty() {
                    found.likely = self.find([own_key(record, name)]);
                }
                found.by_name =
                    [self.find([own_key(record, name)]), renamed, found.by_name].concat();
            }
            FieldIdentity::Aliases { record, aliases } => {
                let names = || std::iter::once(name).chain(aliases);
                found.certain = self.find(
                    names().flat_map(|name| [own_key(record, name), alias_key(record, name)]),
                );
                // Fall back to the names alone, because the record may have been renamed too, or its columns may date
                // from format 1.
                if found.certain.is_empty() {
                    found.certain = self.find(names().map(|name| name_key(name)));
                }
            }
        }
        found
    }
}

impl Origins {
    /// The name of the field that a column was created for. Returns `None` for a `kafka_` column.
    fn field_of<'a>(&'a self, column: &'a Field) -> Option<&'a String> {
        let is_typed = column.id > rows::LAST_COLUMN_ID && !self.own.contains_key(&column.id);
        is_typed.then(|| self.fields.get(&column.id).unwrap_or(&column.name))
    }

    pub(super) fn index(&self, columns: &[Field]) -> Index {
        let mut index = BTreeMap::<_, Vec<_>>::new();
        for (position, column) in columns.iter().enumerate() {
            let identities = self
                .identities
                .get(&column.id)
                .into_iter()
                .flatten()
                .cloned();
            for key in identities.chain(self.field_of(column).map(|name| name_key(name))) {
                index.entry(key).or_default().push(position);
            }
        }
        Index(index)
    }

    /// Records that `field` fills `column`. `others` holds the ids of the columns that other schema versions of the
    /// same field fill.
    pub(super) fn remember(
        &mut self,
        field: &ColumnField,
        column: &Field,
        others: impl Iterator<Item = i32>,
    ) {
        for identity in identities(field) {
            let known = self.identities.entry(column.id).or_default();
            if known.len() < IDENTITIES_MAX {
                known.insert(identity);
            }
        }
        if self.field_of(column) != Some(&field.name) {
            self.renamed.insert(column.id, field.name.clone());
        }
        for other in others {
            self.continues
                .entry(other.max(column.id))
                .or_insert_with(|| other.min(column.id));
        }
    }

    /// For each column of a struct, returns the earlier column that holds the same field in other rows, if there is
    /// one.
    pub(super) fn first_columns<'a>(&self, columns: &'a [Field]) -> Vec<Option<&'a Field>> {
        let mut by_name = BTreeMap::new();
        let first = |column: &'a Field| {
            let namesake = *by_name
                .entry(self.field_of(column)?.clone())
                .or_insert(column);
            match self.continues.get(&column.id) {
                Some(id) => columns.iter().find(|other| other.id == *id),
                None => Some(namesake).filter(|first| first.id != column.id),
            }
        };
        columns.iter().map(first).collect()
    }
}
