//! Which fields fill a table's columns, also after a rename. It is stored with the table.

use std::collections::{BTreeMap, BTreeSet};

use chronik_iceberg::Field;
use chronik_schema::{ColumnField, FieldIdentity};
use serde::{Deserialize, Serialize};

use crate::rows::{self, OwnColumn};

/// Of one column, which many event types can share. Further ones find it by its name.
const IDENTITIES_MAX: usize = 256;

/// What the table's schema does not say of its columns, by their ids.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Origins {
    /// The name of the field that a column of another name was made for.
    pub(super) fields: BTreeMap<i32, String>,
    /// The string columns that hold JSON.
    pub(super) json: BTreeSet<i32>,
    pub(super) own: BTreeMap<i32, OwnColumn>,
    /// `type.name`, and also `type#number` in Protobuf and `type~alias` in Avro.
    identities: BTreeMap<i32, BTreeSet<String>>,
    /// Another name of a column's field.
    pub(super) renamed: BTreeMap<i32, String>,
    /// An earlier column of the same field.
    continues: BTreeMap<i32, i32>,
    /// Whether a registry's schema has filled columns.
    pub(super) needs_registry: bool,
    /// Whether it had rows in format 1. The columns that their queries read stay filled.
    pub(super) has_format_1_rows: bool,
}

/// The positions of a struct's columns, by the names and the identities of their fields.
pub(super) struct Index(BTreeMap<String, Vec<usize>>);

/// The columns that may be a field's, the best first. Each list takes precedence over the later lists of other fields.
pub(super) struct Candidates {
    /// By its aliases in Avro. In Protobuf by its name within its message, because generated schemas renumber their fields.
    pub(super) certain: Vec<usize>,
    /// By its name within its Avro record, or by its Protobuf number.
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

/// What a column remembers of a field.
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
                // A field that was renamed keeps the column from one that has taken its former name.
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
                // The record may have been renamed too, or its columns be from format 1.
                if found.certain.is_empty() {
                    found.certain = self.find(names().map(|name| name_key(name)));
                }
            }
        }
        found
    }
}

impl Origins {
    /// `None` for a `kafka_` column.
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

    /// Notes that a field fills `column`, and that other versions of it fill the columns with the ids `others`.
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

    /// For each column of a struct, the earlier one that has the same field in other rows.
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
