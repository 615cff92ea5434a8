//! EndTxn: v0-v5. Commits or aborts a transaction.
//!
//! Behaviour: the response is sent once the prepare record, which decides the transaction, is committed; the markers
//! are written afterwards. Version notes: v2 PRODUCER_FENCED; v5 ends every transaction with a new epoch, and returns
//! it (KIP-890).

use std::ops::RangeInclusive;

use chronik_coordinator::transaction::Operation;
use chronik_protocol::generated::{EndTxnRequest, EndTxnResponse};
use chronik_types::{TransactionResult, TransactionVersion};

use super::super::{Access, Context, Handled, Handler};
use super::{admit, producer, update_producer, wire_code};

pub(in crate::api) struct EndTxn;

impl Handler for EndTxn {
    type Request = EndTxnRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const ACCESS: Access<EndTxnRequest> = Access::IN_HANDLER;

    async fn handle(context: Context, request: EndTxnRequest) -> Handled<EndTxnResponse> {
        let end = Operation::End {
            producer: producer(request.producer_id, request.producer_epoch),
            result: TransactionResult::from_committed(request.committed),
            version: match context.version {
                ..5 => TransactionVersion::V1,
                _ => TransactionVersion::V2,
            },
        };
        let ended = match admit(&context, &request.transactional_id).await {
            Ok(()) => update_producer(&context, request.transactional_id, end).await,
            Err(code) => Err(code),
        };
        match ended {
            Ok(producer) => EndTxnResponse {
                producer_id: producer.id.get(),
                producer_epoch: producer.epoch.get(),
                ..EndTxnResponse::default()
            },
            Err(code) => EndTxnResponse {
                error_code: wire_code(&context, code, 2),
                ..EndTxnResponse::default()
            },
        }
        .into()
    }
}
