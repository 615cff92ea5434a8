//! Client quotas: one record with all of an entity's quotas for each entity that changes.

use std::collections::BTreeMap;

use chronik_types::ErrorCode;

use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;
use crate::quota::{AlterClientQuotas, QuotaEntity};
use crate::record::MetadataRecord;

/// The limit on the entities that have quotas.
pub(super) const ENTITIES_MAX: usize = 10_000;

/// Alters quotas, and returns one result per entry, in the request's order.
pub(super) fn alter(
    image: &MetadataImage,
    request: &AlterClientQuotas,
    records: &mut Vec<MetadataRecord>,
) -> Vec<ItemResult<()>> {
    let mut counts: BTreeMap<&QuotaEntity, usize> = BTreeMap::new();
    for entry in &request.entries {
        *counts.entry(&entry.entity).or_default() += 1;
    }
    let mut quotas = image.client_quotas().clone();
    let results = request.entries.iter().map(|entry| {
        let entity = &entry.entity;
        if counts[entity] > 1 {
            let message = format!("Ignoring duplicate entity {entity}");
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        let before = quotas.get(entity);
        let mut values = before;
        for (key, value) in &entry.changes {
            values.set(*key, *value);
        }
        if values == before {
            return Ok(());
        }
        if before.is_empty() && quotas.len() >= ENTITIES_MAX {
            let message = format!("A cluster holds quotas for at most {ENTITIES_MAX} entities.");
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
        quotas.set(entity, values);
        if !request.validate_only {
            let entity = entity.clone();
            records.push(MetadataRecord::ClientQuotaChanged { entity, values });
        }
        Ok(())
    });
    results.collect()
}
