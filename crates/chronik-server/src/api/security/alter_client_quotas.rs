//! AlterClientQuotas: v0-v1 (v1 is flexible).
//!
//! Each entry is applied as a whole or not at all. The response follows once this node enforces the
//! new quotas.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{ApiError, ItemResult, QuotaAlteration};
use chronik_protocol::generated::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntryData,
};
use chronik_protocol::generated::alter_client_quotas_response::{
    self as response, AlterClientQuotasResponse,
};
use chronik_types::ErrorCode;

use crate::api::access::Access;
use crate::api::{Context, Handled, Handler, message};

/// How long to wait for the controller. The request has no timeout field, so this is the default request timeout of
/// Kafka's clients.
const TIMEOUT_MS: i32 = 30_000;

pub(in crate::api) struct AlterClientQuotas;

impl Handler for AlterClientQuotas {
    type Request = AlterClientQuotasRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<AlterClientQuotasRequest> =
        Access::cluster(AclOperation::AlterConfigs, |_, request, error| {
            let entries = request.entries.iter();
            AlterClientQuotasResponse {
                entries: entries
                    .map(|entry| respond((entry, Err(error.clone()))))
                    .collect(),
                ..AlterClientQuotasResponse::default()
            }
        });

    async fn handle(
        context: Context,
        request: AlterClientQuotasRequest,
    ) -> Handled<AlterClientQuotasResponse> {
        let parsed: Vec<_> = request.entries.iter().map(parse).collect();
        let valid = parsed.iter().flatten().cloned().collect();
        let mut decided = decide(&context, valid, request.validate_only)
            .await
            .map(Vec::into_iter);
        let results = parsed.into_iter().map(|parsed| {
            parsed?;
            let next = decided.as_mut().map_err(|error| error.clone())?.next();
            next.unwrap_or_else(|| Err(ApiError::bare(ErrorCode::UnknownServerError)))
        });
        let entries = request.entries.iter().zip(results);
        AlterClientQuotasResponse {
            entries: entries.map(respond).collect(),
            ..AlterClientQuotasResponse::default()
        }
        .into()
    }
}

fn parse(entry: &EntryData) -> ItemResult<QuotaAlteration> {
    let entity = entry.entity.iter();
    let ops = entry.ops.iter();
    QuotaAlteration::parse(
        entity.map(|part| (&*part.entity_type, part.entity_name.as_deref())),
        ops.map(|op| (&*op.key, (!op.remove).then_some(op.value))),
    )
}

async fn decide(
    context: &Context,
    entries: Vec<QuotaAlteration>,
    validate_only: bool,
) -> ItemResult<Vec<ItemResult<()>>> {
    if entries.is_empty() {
        return Ok(Vec::new());
    }
    let request = chronik_controller::AlterClientQuotas {
        entries,
        validate_only,
    };
    context.submit(request, TIMEOUT_MS).await
}

fn respond((entry, result): (&EntryData, ItemResult<()>)) -> response::EntryData {
    let entity = entry.entity.iter().map(|part| response::EntityData {
        entity_type: part.entity_type.clone(),
        entity_name: part.entity_name.clone(),
    });
    let error = result.err();
    response::EntryData {
        error_code: error.as_ref().map_or(0, |error| error.code.code()),
        error_message: message(error.and_then(|error| error.message)),
        entity: entity.collect(),
    }
}
