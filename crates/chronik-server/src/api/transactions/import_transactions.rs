//! ImportTransactions: v0, a Chronik extension. Imports transactional ids from another cluster, each with the outcome
//! of its last transaction.
//!
//! Behaviour: each id has its own result. An id that this node does not coordinate gets NOT_COORDINATOR. An id that a
//! producer has already used in this cluster is left unchanged.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::transaction::{Operation, TransactionState};
use chronik_protocol::generated::import_transactions_request::ImportedTransaction;
use chronik_protocol::generated::import_transactions_response::ImportTransactionResult;
use chronik_protocol::generated::{
    ImportTransactionsRequest as Request, ImportTransactionsResponse as Response,
};
use chronik_types::{ErrorCode, Timestamp};
use futures_util::future::join_all;

use super::super::{Access, Context, Handled, Handler, message};
use super::producer;

/// The number of ids that are imported concurrently, so that their records share one commit.
const IDS_AT_ONCE: usize = 128;

pub(in crate::api) struct ImportTransactions;

impl Handler for ImportTransactions {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::cluster(AclOperation::Alter, |_, _, error| Response {
        error_code: error.code.code(),
        error_message: message(error.message),
        results: Vec::new(),
    });

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let mut response = Response::default();
        for chunk in request.transactions.chunks(IDS_AT_ONCE) {
            let imports: Vec<_> = chunk
                .iter()
                .map(|transaction| import(&context, transaction))
                .collect();
            let results = join_all(imports).await.into_iter();
            response
                .results
                .extend(results.map(|result| ImportTransactionResult {
                    error_code: result.err().map_or(0, ErrorCode::code),
                    is_imported: result == Ok(true),
                }));
        }
        response.into()
    }
}

async fn import(context: &Context, requested: &ImportedTransaction) -> Result<bool, ErrorCode> {
    let mut states = TransactionState::ALL.into_iter();
    let result = match states.find(|state| state.as_str() == requested.transaction_state.as_str()) {
        _ if requested.producer_id < 0 || requested.producer_epoch < 0 => {
            return Err(ErrorCode::InvalidRequest);
        }
        None | Some(TransactionState::Ongoing) => return Err(ErrorCode::InvalidRequest),
        Some(TransactionState::Empty) => None,
        Some(TransactionState::Prepare(result) | TransactionState::Complete(result)) => {
            Some(result)
        }
    };
    let started = requested.transaction_start_time_ms;
    let import = Operation::Import {
        producer: producer(requested.producer_id, requested.producer_epoch),
        result,
        started: (started >= 0).then(|| Timestamp::from_millis(started)),
    };
    let node = &context.node;
    let image = context.node.image();
    node.transactions
        .import(&image, &requested.transactional_id, import)
        .await
}
