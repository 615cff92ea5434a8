//! Client quotas: DescribeClientQuotas and AlterClientQuotas.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Str};
use chronik_types::CollectBTree;
use m::alter_client_quotas_request::{EntityData, EntryData, OpData};

use super::Client;
use super::admin::first;
use crate::ClientError;

/// Identifies the clients that a quota applies to. Each key is an entity type: `user`, `client-id` or `ip`. The value
/// is the entity's name, or `None` for the default entity of that type.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// Quota limits, keyed by Kafka's names such as `producer_byte_rate`.
pub type QuotaLimits = BTreeMap<String, f64>;

impl Client {
    /// All quotas.
    pub fn quotas(&self) -> BoxFuture<'_, Result<BTreeMap<QuotaEntity, QuotaLimits>, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::DescribeClientQuotas;
            let request = m::DescribeClientQuotasRequest {
                components: Vec::new(),
                strict: false,
            };
            self.try_any(&request, |response| {
                let message = response.error_message.as_deref();
                ClientError::check(api, "", response.error_code, message)?;
                let mut quotas = BTreeMap::new();
                for entry in response.entries.iter().flatten() {
                    let entity = entry.entity.iter().map(|part| {
                        let name = part.entity_name.as_ref().map(ToString::to_string);
                        (part.entity_type.to_string(), name)
                    });
                    let limits = entry.values.iter();
                    let limits = limits.map(|limit| (limit.key.to_string(), limit.value));
                    quotas.insert(entity.collect_btree(), limits.collect_btree());
                }
                Ok(quotas)
            })
            .await
        })
    }

    /// Changes the limits of one quota entity. A limit with a value is set, and a limit with `None` is deleted.
    pub fn alter_quota<'a>(
        &'a self,
        entity: &'a QuotaEntity,
        limits: &'a [(String, Option<f64>)],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        self.submit_quota(entity, limits, false)
    }

    /// Like [`Self::alter_quota`], but changes nothing if `validate_only` is set.
    pub fn submit_quota<'a>(
        &'a self,
        entity: &'a QuotaEntity,
        limits: &'a [(String, Option<f64>)],
        validate_only: bool,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let api = ApiKey::AlterClientQuotas;
            let entity = entity.iter().map(|(entity_type, name)| EntityData {
                entity_type: entity_type.into(),
                entity_name: name.as_ref().map(Str::from),
            });
            let ops = limits.iter().map(|(key, value)| OpData {
                key: key.into(),
                value: value.unwrap_or_default(),
                remove: value.is_none(),
            });
            let request = m::AlterClientQuotasRequest {
                entries: vec![EntryData {
                    entity: entity.collect(),
                    ops: ops.collect(),
                }],
                validate_only,
            };
            self.try_any(&request, |response| {
                let result = first(api, "the quota", response.entries)?;
                ClientError::check(api, "", result.error_code, result.error_message.as_deref())
            })
            .await
        })
    }
}
