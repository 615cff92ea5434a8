//! EndTxn: v0-v5. Commits or aborts a transaction.
//!
//! Behaviour: the prepare record decides the outcome of the transaction, and the response is sent once that record is
//! committed. The markers are written afterwards. Version notes: v2 can return PRODUCER_FENCED; v5 bumps the producer
//! epoch at the end of every transaction, and returns the new epoch (KIP-890).

use std::ops::RangeInclusive;

use chronik_coordinator::transaction::Operation;
use chronik_protocol::generated::{EndTxnRequest, EndTxnResponse};
use chronik_types::{ErrorCode, TransactionResult, TransactionVersion};

use super::super::{Access, Completed, Context, Handled, Handler};
use super::{Repeatable, admit, producer, update_producer, wire_code};
use crate::broker::late_requests::Sender;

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
        let admitted = admit(&context, &request.transactional_id);
        let repeatable = Repeatable::new(
            &context,
            Sender::EndTxn(request.producer_id, request.producer_epoch),
        );
        let is_late = admitted.is_ok() && repeatable.is_late();
        let ended = match admitted {
            Ok(()) if is_late => Err(ErrorCode::NetworkException),
            Ok(()) => update_producer(&context, request.transactional_id, end).await,
            Err(code) => Err(code),
        };
        let response = match ended.inspect(|_| repeatable.note_served()) {
            Ok(producer) => EndTxnResponse {
                producer_id: producer.id.get(),
                producer_epoch: producer.epoch.get(),
                ..EndTxnResponse::default()
            },
            Err(code) => EndTxnResponse {
                error_code: wire_code(&context, code, 2),
                ..EndTxnResponse::default()
            },
        };
        Handled::Now(Completed {
            is_sent: !is_late,
            ..response.into()
        })
    }
}
