//! A table's typed columns: finds the column of each field of a schema, or adds one.
//!
//! Keeps: columns are only added, at the end of their struct. A field keeps its column as long as it keeps its name
//! and its type, and a field of another type gets a second one.

use std::collections::{BTreeMap, BTreeSet};

use chronik_iceberg::{Field, Invalid, Metadata, Nested, Primitive, Schema, Type, names};
use chronik_schema::ColumnType;
use serde::{Deserialize, Serialize};

use super::binding::{Binding, Items, Record, WHOLE};
use crate::{Error, rows};

/// The property that holds [`Origins`] as JSON.
const ORIGINS: &str = "chronik.columns";
const LEAVES_MAX: usize = 1_000;
const NAME_CHARS_MAX: usize = 128;
/// Iceberg's metadata columns. Spark cannot read a table that has one of these names.
const RESERVED: [&str; 10] = [
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_change_type",
    "_change_ordinal",
    "_commit_snapshot_id",
    "_row_id",
    "_last_updated_sequence_number",
];

/// What the table's schema does not say of its columns, by their ids.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct Origins {
    /// The name of the field that fills a column of another name.
    fields: BTreeMap<i32, String>,
    /// The string columns that hold JSON.
    json: BTreeSet<i32>,
}

#[derive(Clone, Debug)]
pub(crate) struct Columns {
    schema: Schema,
    state: State,
}

#[derive(Clone, Debug)]
struct State {
    origins: Origins,
    last_id: i32,
    leaves: usize,
}

impl Columns {
    pub(crate) fn of(metadata: &Metadata) -> Result<Self, Error> {
        let origins = metadata.properties.get(ORIGINS);
        let origins = origins.map(|json| serde_json::from_str(json)).transpose();
        let origins = origins.map_err(|cause| {
            let cause = Invalid::new(format!("its property {ORIGINS} is invalid: {cause}"));
            Error::Unreadable(names::metadata(metadata.version()), cause)
        })?;
        let schema = metadata.schema().clone();
        let state = State {
            origins: origins.unwrap_or_default(),
            last_id: schema.last_column_id(),
            leaves: schema.fields.iter().map(|field| leaves(&field.kind)).sum(),
        };
        Ok(Self { schema, state })
    }

    pub(crate) fn store(self, metadata: &mut Metadata) {
        if self.schema == *metadata.schema() {
            return;
        }
        metadata.add_schema(self.schema);
        let origins = serde_json::to_string(&self.state.origins).expect("its keys are numbers");
        metadata.properties.insert(ORIGINS.to_owned(), origins);
    }

    pub(crate) const fn schema(&self) -> &Schema {
        &self.schema
    }

    /// Grows with each new column.
    pub(crate) const fn last_id(&self) -> i32 {
        self.state.last_id
    }

    /// The fields of a record become columns of the table, and any other value one column.
    pub(crate) fn bind(&mut self, root: &ColumnType) -> Binding {
        let columns = &mut self.schema.fields;
        match root {
            ColumnType::Record(fields) => Binding::Record(self.state.bind_record(columns, fields)),
            ColumnType::Branch(name, of) => Binding::Branch(name.clone(), self.bind(of).into()),
            _ => {
                let fields = [(WHOLE.to_owned(), root.clone())];
                Binding::Whole(self.state.bind_record(columns, &fields))
            }
        }
    }
}

impl State {
    fn bind_record(&mut self, columns: &mut Vec<Field>, fields: &[(String, ColumnType)]) -> Record {
        let mut by_origin: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (position, column) in columns.iter().enumerate() {
            if column.id > rows::LAST_COLUMN_ID {
                let origin = self.origins.fields.get(&column.id).unwrap_or(&column.name);
                by_origin.entry(origin.clone()).or_default().push(position);
            }
        }
        let taken = columns.iter().map(|column| column.name.to_lowercase());
        let mut taken: BTreeSet<_> = taken.chain(RESERVED.map(str::to_owned)).collect();
        let mut record = Record::default();
        for (name, of) in fields {
            let former = by_origin.get(name).map_or(&[][..], Vec::as_slice);
            let fits =
                |position: &usize| self.fits(columns[*position].id, &columns[*position].kind, of);
            let position = former.iter().copied().find(fits).or_else(|| {
                let (id, kind) = self.new_column(of)?;
                let suffix = (!former.is_empty()).then(|| type_name(of));
                let own = unique_name(name, suffix, &mut taken);
                if own != *name {
                    self.origins.fields.insert(id, name.clone());
                }
                columns.push(Field::optional(id, &own, kind));
                Some(columns.len() - 1)
            });
            let bound = position.map(|at| (at, self.bind_type(&mut columns[at].kind, of)));
            record.width = record.width.max(position.map_or(0, |at| at + 1));
            record.fields.insert(name.clone(), bound);
        }
        record
    }

    /// `column` fits `of`. Adds the fields that its structs lack.
    fn bind_type(&mut self, column: &mut Type, of: &ColumnType) -> Binding {
        match (column, of) {
            (column, ColumnType::Branch(name, of)) => {
                Binding::Branch(name.clone(), self.bind_type(column, of).into())
            }
            (Type::Nested(Nested::Struct { fields: columns }), ColumnType::Record(fields)) => {
                Binding::Record(self.bind_record(columns, fields))
            }
            (Type::Nested(Nested::List { element, .. }), ColumnType::List(of)) => {
                Binding::List(self.bind_items(element, of))
            }
            (Type::Nested(Nested::Map { value, .. }), ColumnType::Map(of)) => {
                Binding::Map(self.bind_items(value, of))
            }
            _ => Binding::Leaf(of.clone()),
        }
    }

    fn bind_items(&mut self, column: &mut Type, of: &ColumnType) -> Items {
        let binding = self.bind_type(column, of).into();
        Items {
            binding,
            leaves: leaves(column),
        }
    }

    fn fits(&self, id: i32, column: &Type, of: &ColumnType) -> bool {
        match (column, of) {
            (_, ColumnType::Branch(_, of)) => self.fits(id, column, of),
            (Type::Nested(Nested::Struct { .. }), ColumnType::Record(_)) => true,
            (
                Type::Nested(Nested::List {
                    element_id,
                    element,
                    ..
                }),
                ColumnType::List(of),
            ) => self.fits(*element_id, element, of),
            (
                Type::Nested(Nested::Map {
                    value_id, value, ..
                }),
                ColumnType::Map(of),
            ) => self.fits(*value_id, value, of),
            (Type::Primitive(column), _) => {
                primitive(of) == Some(*column)
                    && self.origins.json.contains(&id) == (*of == ColumnType::Json)
            }
            (Type::Nested(_), _) => false,
        }
    }

    /// Its id and its type; `None` if the table has no room. A struct has no fields until it is bound, and then
    /// there is room for its first.
    fn new_column(&mut self, of: &ColumnType) -> Option<(i32, Type)> {
        (self.leaves + leaves_min(of) <= LEAVES_MAX).then(|| self.new_type(of))
    }

    fn new_type(&mut self, of: &ColumnType) -> (i32, Type) {
        if let ColumnType::Branch(_, of) = of {
            return self.new_type(of);
        }
        self.last_id += 1;
        let id = self.last_id;
        let kind = match (of, primitive(of)) {
            (_, Some(primitive)) => {
                self.leaves += 1;
                self.origins
                    .json
                    .extend((*of == ColumnType::Json).then_some(id));
                primitive.into()
            }
            (ColumnType::List(of), _) => {
                let (element_id, element) = self.new_type(of);
                Type::from(Nested::List {
                    element_id,
                    element: element.into(),
                    element_required: false,
                })
            }
            (ColumnType::Map(of), _) => {
                let (key_id, key) = self.new_type(&ColumnType::Text);
                let (value_id, value) = self.new_type(of);
                Type::from(Nested::Map {
                    key_id,
                    key: key.into(),
                    value_id,
                    value: value.into(),
                    value_required: false,
                })
            }
            _ => Nested::Struct { fields: Vec::new() }.into(),
        };
        (id, kind)
    }
}

fn primitive(of: &ColumnType) -> Option<Primitive> {
    Some(match of {
        ColumnType::Boolean => Primitive::Boolean,
        ColumnType::Long => Primitive::Long,
        ColumnType::Double => Primitive::Double,
        ColumnType::Decimal { scale } => Primitive::Decimal { scale: *scale },
        ColumnType::Date => Primitive::Date,
        ColumnType::Timestamp { is_utc: true, .. } => Primitive::TimestampTz,
        ColumnType::Timestamp { is_utc: false, .. } => Primitive::Timestamp,
        ColumnType::Text | ColumnType::Symbol | ColumnType::Json => Primitive::String,
        ColumnType::Bytes => Primitive::Binary,
        ColumnType::Record(_)
        | ColumnType::List(_)
        | ColumnType::Map(_)
        | ColumnType::Branch(..) => {
            return None;
        }
    })
}

/// The suffix of a field's second column.
fn type_name(of: &ColumnType) -> String {
    match (of, primitive(of)) {
        (ColumnType::Branch(_, of), _) => type_name(of),
        (ColumnType::Json, _) => "json".to_owned(),
        (ColumnType::Decimal { .. }, _) => "decimal".to_owned(),
        (_, Some(primitive)) => primitive.to_string(),
        (ColumnType::List(_), _) => "list".to_owned(),
        (ColumnType::Map(_), _) => "map".to_owned(),
        _ => "struct".to_owned(),
    }
}

/// Spark and DuckDB ignore case. To Iceberg a dot is a step into a struct, and engines fail to escape quotes.
fn unique_name(field: &str, suffix: Option<String>, taken: &mut BTreeSet<String>) -> String {
    let plain = |c: char| match c.is_control() || ".`\"'\\".contains(c) {
        true => '_',
        false => c,
    };
    let mut base: String = field.chars().take(NAME_CHARS_MAX).map(plain).collect();
    if base.is_empty() || suffix.is_some() {
        base = format!("{base}_{}", suffix.unwrap_or_default());
    }
    let numbered = (2..).map(|number| format!("{base}_{number}"));
    let mut names = std::iter::once(base.clone()).chain(numbered);
    (names.find(|name| taken.insert(name.to_lowercase()))).expect("the numbers do not end")
}

/// The leaf columns without which a column of this type cannot exist.
fn leaves_min(of: &ColumnType) -> usize {
    match of {
        ColumnType::Record(fields) => fields.first().map_or(1, |(_, of)| leaves_min(of)),
        ColumnType::List(of) | ColumnType::Branch(_, of) => leaves_min(of),
        ColumnType::Map(of) => 1 + leaves_min(of),
        _ => 1,
    }
}

fn leaves(column: &Type) -> usize {
    match column {
        Type::Primitive(_) => 1,
        Type::Nested(Nested::Struct { fields }) => fields.iter().map(|one| leaves(&one.kind)).sum(),
        Type::Nested(Nested::List { element, .. }) => leaves(element),
        Type::Nested(Nested::Map { key, value, .. }) => leaves(key) + leaves(value),
    }
}
