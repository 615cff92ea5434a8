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
    /// `message#number` in Protobuf. In Avro `record.name` of a field with aliases, and `record~alias`.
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

/// The columns that may be a field's, the best first.
pub(super) struct Candidates {
    /// By its number or its aliases. These take precedence over the names of other fields.
    pub(super) declared: Vec<usize>,
    pub(super) by_name: Vec<usize>,
}

fn name_key(name: &str) -> String {
    format!("={name}")
}

fn avro_keys(record: &str, name: &str) -> [String; 3] {
    [
        format!("{record:.200}.{name}"),
        name_key(name),
        format!("{record:.200}~{name}"),
    ]
}

/// What a column remembers of a field.
fn identities(field: &ColumnField) -> Vec<String> {
    match &field.identity {
        FieldIdentity::Number { message, number } => vec![format!("{message:.200}#{number}")],
        FieldIdentity::Aliases { record, aliases } if !aliases.is_empty() => {
            let [own, ..] = avro_keys(record, &field.name);
            let former = aliases
                .iter()
                .map(|alias| avro_keys(record, alias))
                .map(|[.., former]| former);
            std::iter::once(own).chain(former).collect()
        }
        FieldIdentity::Aliases { .. } | FieldIdentity::Name => Vec::new(),
    }
}

impl Index {
    pub(super) fn candidates(&self, field: &ColumnField) -> Candidates {
        let find = |keys: &[String]| {
            keys.iter()
                .filter_map(|key| self.0.get(key))
                .flatten()
                .copied()
                .collect()
        };
        let FieldIdentity::Aliases { record, aliases } = &field.identity else {
            return Candidates {
                declared: find(&identities(field)),
                by_name: find(&[name_key(&field.name)]),
            };
        };
        let names = std::iter::once(&field.name).chain(aliases);
        let keys: Vec<_> = names.flat_map(|name| avro_keys(record, name)).collect();
        Candidates {
            declared: find(if aliases.is_empty() {
                &keys[..1]
            } else {
                &keys
            }),
            by_name: find(&keys[1..3]),
        }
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
