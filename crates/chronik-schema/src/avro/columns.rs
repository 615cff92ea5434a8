//! Maps Avro types to column types.

use super::model::{Id, Kind, Logical, Temporal, Type, Types};
use crate::columns::Walk;
use crate::{ColumnField, ColumnType, FieldIdentity};

pub(super) fn column_type(types: &Types, id: Id, walk: &mut Walk) -> ColumnType {
    let expanded = walk.visit(id.0, |walk| {
        let below = |id: &Id, walk: &mut Walk| column_type(types, *id, walk);
        if let Some(logical) = logical(&types[id]) {
            return logical;
        }
        match &types[id].kind {
            Kind::Null => ColumnType::Json,
            Kind::Boolean => ColumnType::Boolean,
            Kind::Int | Kind::Long => ColumnType::Long,
            Kind::Float | Kind::Double => ColumnType::Double,
            Kind::Bytes | Kind::Fixed(_) => ColumnType::Bytes,
            Kind::String | Kind::Enum(_) => ColumnType::Text,
            Kind::Array(id) => walk.nested(|walk| ColumnType::List(below(id, walk).into())),
            Kind::Map(id) => walk.nested(|walk| ColumnType::Map(below(id, walk).into())),
            Kind::Record(record) => walk.nested(|walk| {
                let owner: std::sync::Arc<str> = types[id].full_name().into();
                let fields = record.fields.iter().map(|(name, field)| {
                    walk.count(field.aliases.len());
                    ColumnField {
                        name: name.clone(),
                        kind: below(&field.type_id, walk),
                        identity: FieldIdentity::Aliases {
                            record: owner.clone(),
                            aliases: field.aliases.iter().cloned().collect(),
                        },
                    }
                });
                ColumnType::record(&owner, fields.collect())
            }),
            Kind::Union(branches) => {
                let mut others = branches
                    .iter()
                    .filter(|id| !matches!(types[**id].kind, Kind::Null));
                match (others.next(), others.next()) {
                    (Some(id), None) => {
                        let name = types[*id].full_name().to_owned();
                        ColumnType::Branch(name, below(id, walk).into())
                    }
                    _ => ColumnType::Json,
                }
            }
        }
    });
    expanded.unwrap_or(ColumnType::Json)
}

fn logical(of: &Type) -> Option<ColumnType> {
    let timestamp = |is_utc, fraction_digits| ColumnType::Timestamp {
        is_utc,
        fraction_digits: Some(fraction_digits),
    };
    let Some(logical) = of.logical else {
        let name = of.properties.get("connect.name")?.as_str()?;
        let is_suitable = matches!(of.kind, Kind::Int | Kind::Long | Kind::String);
        return ColumnType::of_connect_name(name).filter(|_| is_suitable);
    };
    Some(match logical {
        Logical::Decimal { precision, scale } => ColumnType::decimal(precision, scale),
        Logical::Uuid | Logical::Duration => ColumnType::Text,
        Logical::BigDecimal | Logical::Temporal(Temporal::Time { .. }) => ColumnType::Symbol,
        Logical::Temporal(Temporal::Date) => ColumnType::Date { takes_days: true },
        Logical::Temporal(Temporal::Timestamp { fraction_digits }) => {
            timestamp(true, fraction_digits)
        }
        Logical::Temporal(Temporal::LocalTimestamp { fraction_digits }) => {
            timestamp(false, fraction_digits)
        }
    })
}
