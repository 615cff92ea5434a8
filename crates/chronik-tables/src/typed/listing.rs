//! A table's columns as users see them.

use chronik_iceberg::{Field, Nested, Type};
use chronik_protocol::generated::inspect_table_response::TableColumn;

use super::origins::Origins;

/// Appends the columns of a struct to `listed`, each followed by its nested columns.
pub(super) fn add(
    listed: &mut Vec<TableColumn>,
    prefix: &str,
    columns: &[Field],
    origins: &Origins,
) {
    for (column, first) in columns.iter().zip(origins.first_columns(columns)) {
        let name = format!("{prefix}{}", column.name);
        let (type_name, within) = describe(&column.kind);
        listed.push(TableColumn {
            name: name.as_str().into(),
            type_name: type_name.into(),
            field: origins
                .renamed
                .get(&column.id)
                .or_else(|| origins.fields.get(&column.id))
                .map(Into::into),
            first_column: first.map(|first| format!("{prefix}{}", first.name).into()),
        });
        add(listed, &format!("{name}."), within, origins);
    }
}

/// The type's name, and the fields of the struct that it holds.
fn describe(kind: &Type) -> (String, &[Field]) {
    let (opening, inner) = match kind {
        Type::Primitive(primitive) => return (primitive.to_string(), &[]),
        Type::Nested(Nested::Struct { fields }) => return ("struct".to_owned(), fields),
        Type::Nested(Nested::List { element, .. }) => ("list<", element),
        Type::Nested(Nested::Map { value, .. }) => ("map<string, ", value),
    };
    let (name, fields) = describe(inner);
    (format!("{opening}{name}>"), fields)
}
