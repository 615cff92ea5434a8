//! A table's typed columns: finds the column of each field of a schema, or adds one.
//!
//! Invariant: columns are only ever added, at the end of their struct. A field keeps its column as long as it keeps its
//! type, even if it is renamed. A field whose type changes gets a second column.

use std::collections::BTreeSet;

use chronik_iceberg::{Field, Format, Invalid, Metadata, Nested, Primitive, Schema, Type, names};
use chronik_protocol::generated::inspect_table_response::TableColumn;
use chronik_schema::{ColumnField, ColumnType};

use super::binding::{Binding, Items, NUMBER, Record, WHOLE};
use super::origins::Origins;
use crate::rows::OwnColumn;
use crate::{Error, rows};

/// The property that holds [`Origins`] as JSON.
const ORIGINS: &str = "chronik.columns";
/// The maximum number of columns, counted at any depth. It allows for change events from PostgreSQL: a table there has
/// up to 1,600 columns, and an event has each column twice (before and after the change).
pub(super) const COLUMNS_MAX: i32 = 4_000;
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

#[derive(Clone, Debug)]
pub(crate) struct Columns {
    schema: Schema,
    state: State,
    /// The table's [`OwnColumn`]s with their positions, in column order. Empty in format 1.
    pub(super) own: Vec<(usize, OwnColumn)>,
}

#[derive(Clone, Debug)]
struct State {
    origins: Origins,
    last_id: i32,
}

impl Columns {
    pub(crate) fn of(metadata: &Metadata) -> Result<Self, Error> {
        let origins = metadata.properties.get(ORIGINS);
        let origins = origins.map(|json| serde_json::from_str(json)).transpose();
        let origins = origins.map_err(|cause| {
            let cause = Invalid::new(format!("its property {ORIGINS} is invalid: {cause}"));
            Error::Unreadable(names::metadata(metadata.version()), cause)
        })?;
        let mut schema = metadata.schema().clone();
        let mut state = State {
            origins: origins.unwrap_or_default(),
            last_id: schema.last_column_id(),
        };
        if state.origins.own.is_empty() {
            state.origins.needs_registry = state.last_id > rows::LAST_COLUMN_ID;
            state.origins.has_format_1_rows = metadata.snapshot().is_some();
            if metadata.format == Format::V2 {
                state.add_own_columns(&mut schema.fields);
            }
        }
        let own = schema
            .fields
            .iter()
            .enumerate()
            .filter_map(|(position, column)| Some((position, *state.origins.own.get(&column.id)?)))
            .collect();
        Ok(Self { schema, state, own })
    }

    pub(crate) fn store(self, metadata: &mut Metadata) {
        if self.schema != *metadata.schema() {
            metadata.add_schema(self.schema);
        }
        let origins = serde_json::to_string(&self.state.origins).expect("its keys are numbers");
        metadata.properties.insert(ORIGINS.to_owned(), origins);
    }

    pub(crate) const fn schema(&self) -> &Schema {
        &self.schema
    }

    /// All columns, at any depth.
    pub(crate) fn list(&self) -> Vec<TableColumn> {
        let mut listed = Vec::new();
        super::listing::add(&mut listed, "", &self.schema.fields, &self.state.origins);
        listed
    }

    /// Whether rows written without a registry would lack columns that the existing rows have.
    pub(crate) const fn needs_registry(&self) -> bool {
        self.state.origins.needs_registry
    }

    pub(super) const fn note_registry(&mut self) {
        self.state.origins.needs_registry = true;
    }

    /// Whether `kafka_key` and `kafka_value` must keep the whole Kafka Connect envelope. Format 1 stored it there, so
    /// existing queries may rely on it.
    pub(super) const fn keeps_envelopes(&self) -> bool {
        self.state.origins.has_format_1_rows
    }

    /// Whether an Avro union of records must be stored as JSON in a single column. Format 1 stored it that way, so
    /// existing queries may rely on it.
    pub(super) fn keeps_unions_whole(&self) -> bool {
        let origins = &self.state.origins;
        let is_whole = |column: &Field| {
            origins.fields.get(&column.id).unwrap_or(&column.name) == WHOLE
                && origins.json.contains(&column.id)
        };
        self.own.is_empty()
            || (origins.has_format_1_rows && self.schema.fields.iter().any(is_whole))
    }

    /// The highest column id, which grows with each new column.
    pub(crate) const fn last_id(&self) -> i32 {
        self.state.last_id
    }

    /// Binds a value type to the table's columns, adding the missing ones. Each field of a record becomes a column, and
    /// any other value becomes a single column.
    pub(crate) fn bind(&mut self, root: &ColumnType) -> Binding {
        let columns = &mut self.schema.fields;
        match root {
            ColumnType::Record(fields) => Binding::Record(self.state.bind_record(columns, fields)),
            ColumnType::Branch(name, of) => Binding::Branch(name.clone(), self.bind(of).into()),
            _ => {
                let fields = [ColumnField::named(WHOLE, root.clone())];
                Binding::Whole(self.state.bind_record(columns, &fields))
            }
        }
    }
}

impl State {
    fn add_own_columns(&mut self, columns: &mut Vec<Field>) {
        let mut taken = taken_names(columns);
        for (own, name, kind) in OwnColumn::ALL {
            self.last_id += 1;
            self.origins.own.insert(self.last_id, own);
            columns.push(Field::optional(
                self.last_id,
                &unique_name(name, None, &mut taken),
                kind,
            ));
        }
    }

    fn bind_record(&mut self, columns: &mut Vec<Field>, fields: &[ColumnField]) -> Record {
        let mut placed: Vec<_> = fields.iter().zip(self.place(columns, fields)).collect();
        // Bind the narrowest fields first, so that only the widest ones lack columns if the table reaches its column
        // limit.
        placed.sort_by_cached_key(|(field, _)| size(&field.kind));
        let mut record = Record::default();
        for (field, position) in placed {
            let bound = position.map(|at| (at, self.bind_type(&mut columns[at].kind, &field.kind)));
            record.fields.insert(field.name.clone(), bound);
        }
        record
    }

    /// Returns the position of each field's column, adding the column if necessary; `None` if the table has reached its
    /// column limit.
    fn place(&mut self, columns: &mut Vec<Field>, fields: &[ColumnField]) -> Vec<Option<usize>> {
        let index = self.origins.index(columns);
        let candidates: Vec<_> = fields.iter().map(|field| index.candidates(field)).collect();
        let mut positions = vec![None; fields.len()];
        let mut claimed = BTreeSet::new();
        let lists: Vec<_> = candidates
            .iter()
            .map(|of| [&of.certain, &of.likely, &of.by_name])
            .collect();
        for (field, offered) in
            (0..3).flat_map(|rank| lists.iter().map(move |lists| lists[rank]).enumerate())
        {
            let claims = |at: &usize| {
                self.fits(columns[*at].id, &columns[*at].kind, &fields[field].kind)
                    && claimed.insert(*at)
            };
            positions[field] = positions[field].or_else(|| offered.iter().copied().find(claims));
        }
        let mut taken = taken_names(columns);
        for ((field, candidates), position) in fields.iter().zip(&candidates).zip(&mut positions) {
            let is_free = |at: &&usize| !claimed.contains(*at);
            // The first field of a struct gets a column even beyond the column limit, because Parquet does not allow an
            // empty struct.
            if position.is_none() && (self.last_id < COLUMNS_MAX || columns.is_empty()) {
                let (id, kind) = self.new_type(&field.kind);
                let suffix = candidates
                    .by_name
                    .iter()
                    .find(is_free)
                    .map(|_| type_name(&field.kind));
                let name = unique_name(&field.name, suffix, &mut taken);
                if name != field.name {
                    self.origins.fields.insert(id, field.name.clone());
                }
                *position = Some(columns.len());
                columns.push(Field::optional(id, &name, kind));
            }
            if let Some(position) = *position {
                let others = candidates
                    .certain
                    .iter()
                    .chain(&candidates.likely)
                    .filter(is_free);
                self.origins
                    .remember(field, &columns[position], others.map(|at| columns[*at].id));
            }
        }
        positions
    }

    /// Binds the type `of` to `column`, which must fit it. Adds the fields that the column's structs lack.
    fn bind_type(&mut self, column: &mut Type, of: &ColumnType) -> Binding {
        match (column, of) {
            (column, ColumnType::Branch(name, of)) => {
                Binding::Branch(name.clone(), self.bind_type(column, of).into())
            }
            (Type::Nested(Nested::Struct { fields: columns }), ColumnType::Record(fields)) => {
                Binding::Record(self.bind_record(columns, fields))
            }
            (
                Type::Nested(Nested::Struct { fields: columns }),
                ColumnType::VariableDecimal(parts),
            ) => {
                let fields =
                    [parts, &[ColumnField::named(NUMBER, ColumnType::Symbol)][..]].concat();
                Binding::DecimalParts(self.bind_record(columns, &fields))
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
            (
                Type::Nested(Nested::Struct { .. }),
                ColumnType::Record(_) | ColumnType::VariableDecimal(_),
            ) => true,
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

    /// Creates a column type, and returns it with its id. A struct has no fields until it is bound.
    fn new_type(&mut self, of: &ColumnType) -> (i32, Type) {
        if let ColumnType::Branch(_, of) = of {
            return self.new_type(of);
        }
        self.last_id += 1;
        let id = self.last_id;
        let kind = match (of, primitive(of)) {
            (_, Some(primitive)) => {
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
        ColumnType::ConnectDecimal { kind, .. } => primitive(kind)?,
        ColumnType::Date { .. } => Primitive::Date,
        ColumnType::Timestamp { is_utc: true, .. } => Primitive::TimestampTz,
        ColumnType::Timestamp { is_utc: false, .. } => Primitive::Timestamp,
        ColumnType::Text
        | ColumnType::Symbol
        | ColumnType::VariableDecimal(_)
        | ColumnType::Json => Primitive::String,
        ColumnType::Bytes => Primitive::Binary,
        ColumnType::Record(_)
        | ColumnType::List(_)
        | ColumnType::Map(_)
        | ColumnType::Branch(..) => {
            return None;
        }
    })
}

/// The name of a type, used as the suffix of a field's second column.
fn type_name(of: &ColumnType) -> String {
    match (of, primitive(of)) {
        (ColumnType::Branch(_, of), _) => type_name(of),
        (ColumnType::Json, _) => "json".to_owned(),
        (_, Some(Primitive::Decimal { .. })) => "decimal".to_owned(),
        (_, Some(primitive)) => primitive.to_string(),
        (ColumnType::List(_), _) => "list".to_owned(),
        (ColumnType::Map(_), _) => "map".to_owned(),
        _ => "struct".to_owned(),
    }
}

/// Returns an unused column name for a field. Case is ignored, as in Spark and DuckDB. Dots and quotes are replaced,
/// because Iceberg reads a dot as a path into a struct, and query engines fail to escape quotes.
fn unique_name(field: &str, suffix: Option<String>, taken: &mut BTreeSet<String>) -> String {
    let plain = |c: char| {
        if c.is_control() || ".`\"'\\".contains(c) {
            '_'
        } else {
            c
        }
    };
    let mut base: String = field.chars().take(NAME_CHARS_MAX).map(plain).collect();
    if base.is_empty() || suffix.is_some() {
        base = format!("{base}_{}", suffix.unwrap_or_default());
    }
    let numbered = (2..).map(|number| format!("{base}_{number}"));
    let mut names = std::iter::once(base.clone()).chain(numbered);
    names
        .find(|name| taken.insert(name.to_lowercase()))
        .expect("the numbered names are unbounded")
}

fn taken_names(columns: &[Field]) -> BTreeSet<String> {
    let names = columns.iter().map(|column| column.name.to_lowercase());
    names.chain(RESERVED.map(str::to_owned)).collect()
}

fn size(of: &ColumnType) -> usize {
    match of {
        ColumnType::Record(fields) => fields.iter().map(|field| size(&field.kind)).sum(),
        ColumnType::List(of) | ColumnType::Map(of) | ColumnType::Branch(_, of) => size(of),
        _ => 1,
    }
}

fn leaves(column: &Type) -> usize {
    match column {
        Type::Primitive(_) => 1,
        Type::Nested(Nested::Struct { fields }) => {
            fields.iter().map(|field| leaves(&field.kind)).sum()
        }
        Type::Nested(Nested::List { element, .. }) => leaves(element),
        Type::Nested(Nested::Map { key, value, .. }) => leaves(key) + leaves(value),
    }
}
