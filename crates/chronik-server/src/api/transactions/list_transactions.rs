//! ListTransactions: v0-v2. Lists the transactional ids that this node coordinates and that the client may describe.
//!
//! Version notes: v1 can filter by a minimum duration (KIP-994); v2 can filter by a regular expression, which must
//! match the whole id (KIP-1152).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::transaction::{ListFilter, TransactionState};
use chronik_io::task;
use chronik_protocol::generated::list_transactions_response::TransactionState as Listed;
use chronik_protocol::generated::{ListTransactionsRequest, ListTransactionsResponse};
use chronik_regex::{Dialect, translate};
use chronik_types::{ErrorCode, ProducerId};
use regex::{Regex, RegexBuilder};

use super::super::{Access, Context, Handled, Handler};
use super::resource;

/// Kafka's transaction states that are never stored. They are valid in a filter, but match nothing.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// Limits of a pattern's text and of its compiled form.
const PATTERN_BYTES_MAX: usize = 4 << 10;
const COMPILED_BYTES_MAX: usize = 1 << 20;

pub(in crate::api) struct ListTransactions;

impl Handler for ListTransactions {
    type Request = ListTransactionsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const ACCESS: Access<ListTransactionsRequest> = Access::IN_HANDLER;

    async fn handle(
        context: Context,
        request: ListTransactionsRequest,
    ) -> Handled<ListTransactionsResponse> {
        let mut response = ListTransactionsResponse::default();
        match list(&context, &request).await {
            Ok(listed) => response.transaction_states = listed,
            Err(code) => response.error_code = code.code(),
        }
        response.unknown_state_filters = request.state_filters;
        response.unknown_state_filters.retain(|name| {
            parse_state(name).is_none() && !TRANSIENT_STATES.contains(&name.as_str())
        });
        response.into()
    }
}

async fn list(
    context: &Context,
    request: &ListTransactionsRequest,
) -> Result<Vec<Listed>, ErrorCode> {
    let names = &request.state_filters;
    let ids = &request.producer_id_filters;
    let filter = ListFilter {
        states: (!names.is_empty()).then(|| names.iter().filter_map(|n| parse_state(n)).collect()),
        producer_ids: (!ids.is_empty())
            .then(|| BTreeSet::from_iter(ids.iter().copied().map(ProducerId::new))),
        longer_than: u64::try_from(request.duration_filter)
            .ok()
            .map(Duration::from_millis),
    };
    let mut listed = context.node.transactions.list(&filter).await?;
    listed.retain(|entry| context.may(AclOperation::Describe, resource(&entry.transactional_id)));
    let pattern = request.transactional_id_pattern.clone();
    if let Some(pattern) = pattern.filter(|pattern| !pattern.is_empty()) {
        listed = task::blocking(move || {
            let pattern = compile(&pattern)?;
            listed.retain(|entry| pattern.is_match(&entry.transactional_id));
            Some(listed)
        })
        .await
        .ok_or(ErrorCode::InvalidRegularExpression)?;
    }
    let listed = listed.into_iter().map(|entry| Listed {
        transactional_id: entry.transactional_id,
        producer_id: entry.producer_id.get(),
        transaction_state: entry.state.as_str().into(),
    });
    Ok(listed.collect())
}

fn parse_state(name: &str) -> Option<TransactionState> {
    let mut states = TransactionState::ALL.into_iter();
    states.find(|state| state.as_str() == name)
}

/// Compiles a regular expression that must match a whole id.
fn compile(pattern: &str) -> Option<Regex> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return None;
    }
    let build = |text: &str| {
        RegexBuilder::new(text)
            .size_limit(COMPILED_BYTES_MAX)
            .build()
    };
    let pattern = translate(pattern, Dialect::Re2);
    // Compile the pattern without the enclosing parentheses first. An invalid pattern such as `a)(b` would become valid
    // inside them.
    build(&pattern).ok()?;
    build(&format!("^(?:{pattern})$")).ok()
}
