//! A producer whose records and offsets commit or abort together, in either transaction protocol.
//!
//! ```text
//! Ready ─ send, send_offsets ─► Open ─ commit, abort ─► Ending ─ response ─► Ready
//!                                 └─ a failure ─► Abortable ─ abort ─┘
//! any state ─ a coordinator rejects the epoch ─► Fenced
//! ```
//! A transaction commits only if all its records and offsets were acknowledged. In transaction protocol V1, the
//! producer bumps its epoch (KIP-360) after a failure, because the sequence numbers may have a gap. The producer also
//! bumps its epoch if an EndTxn request got no response, because that request could arrive late and end the next
//! transaction.
//! Out of scope: choosing partitions, and two-phase commit (KIP-939).

mod error;
mod session;

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_types::{CollectBTree, ErrorCode, PartitionId, TransactionResult, TransactionVersion};

use crate::producer::Transactional;
use crate::{
    Client, ClientError, Delivery, GroupOffsets, Producer, ProducerIdentity, ProducerOptions,
    ProducerRecord,
};
use error::TransactionErrorKind::{Abortable, Failed, Fenced, Unknown};
use error::is_fenced;
pub use error::{TransactionError, TransactionErrorKind};
use session::Session;

/// How a transactional producer behaves.
#[derive(Clone, Debug)]
pub struct TransactionOptions {
    /// The transaction protocol. If this is `None`, the cluster's finalised `transaction.version` selects the protocol.
    pub protocol: Option<TransactionVersion>,
    /// How long a transaction may be open before the coordinator aborts it.
    pub timeout: Duration,
    /// The options for writing records, which must enable idempotence.
    pub producer: ProducerOptions,
}

impl Default for TransactionOptions {
    /// By default, the cluster selects the transaction protocol, a transaction times out after 60 s, and records are
    /// written with the default [`ProducerOptions`].
    fn default() -> Self {
        Self {
            protocol: None,
            timeout: Duration::from_secs(60),
            producer: ProducerOptions::default(),
        }
    }
}

/// The consumer whose offsets a transaction commits. The group coordinator rejects the commit if this metadata is stale
/// (KIP-447).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupMetadata {
    /// The group id.
    pub group: String,
    /// The member's generation.
    pub generation: Option<i32>,
    /// The member id.
    pub member_id: Option<String>,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
}

impl GroupMetadata {
    /// A consumer that is not a member of the group.
    pub fn standalone(group: &str) -> Self {
        Self {
            group: group.to_owned(),
            generation: None,
            member_id: None,
            instance_id: None,
        }
    }
}

/// Writes transactions. After a commit or abort, the next transaction starts when the caller sends a record or an
/// offset.
#[derive(Debug)]
pub struct TransactionalProducer {
    session: Session,
    producer: Producer,
    state: State,
    /// The partitions and groups that the coordinator has added to the open transaction. Used only in protocol V1.
    partitions: BTreeSet<(String, PartitionId)>,
    groups: BTreeSet<String>,
    /// Whether the next transaction needs a new epoch. Used only in protocol V1.
    needs_epoch_bump: bool,
}

#[derive(Clone, Debug)]
enum State {
    Ready,
    Open,
    Abortable(ClientError),
    /// EndTxn was sent with this result, and has not succeeded yet.
    Ending(TransactionResult),
    Fenced(ClientError),
}

impl TransactionalProducer {
    /// Fences earlier producers with this transactional id, and waits until their transaction has ended.
    pub fn init(
        client: Client,
        transactional_id: &str,
        options: TransactionOptions,
    ) -> BoxFuture<'_, Result<Self, TransactionError>> {
        Box::pin(async move {
            let started = Self::start(client, transactional_id, options).await;
            started.map_err(|cause| Failed.because(cause))
        })
    }

    async fn start(
        client: Client,
        id: &str,
        options: TransactionOptions,
    ) -> Result<Self, ClientError> {
        options.producer.validate()?;
        if !options.producer.idempotent {
            return Err(ClientError::Options("transactions require idempotence"));
        }
        let finalised = client.transaction_version().await?;
        let protocol = options.protocol.unwrap_or(finalised);
        if protocol > finalised {
            return Err(ClientError::Options(
                "transaction protocol 2 requires a cluster with transaction.version 2",
            ));
        }
        let mut session = Session::new(client.clone(), id, protocol, options.timeout);
        let identity = session.init_producer_id(None).await?;
        let transactional = Transactional {
            id: id.to_owned(),
            protocol,
        };
        Ok(Self {
            session,
            producer: Producer::with_identity(
                client,
                options.producer,
                Some(identity),
                Some(transactional),
            ),
            state: State::Ready,
            partitions: BTreeSet::new(),
            groups: BTreeSet::new(),
            needs_epoch_bump: false,
        })
    }

    /// The current producer id and epoch.
    pub fn identity(&self) -> ProducerIdentity {
        let identity = self.producer.identity();
        identity.expect("a transactional producer is created with an identity")
    }

    /// The protocol in use.
    pub fn protocol(&self) -> TransactionVersion {
        self.session.protocol
    }

    /// Adds several partitions to the transaction with a single request. Without this call, [`Self::send`] adds them
    /// with one request per partition. Does nothing in protocol V2, which adds partitions implicitly.
    pub fn add_partitions<'a>(
        &'a mut self,
        partitions: &'a [(String, PartitionId)],
    ) -> BoxFuture<'a, Result<(), TransactionError>> {
        Box::pin(async move {
            let new = partitions
                .iter()
                .filter(|key| !self.partitions.contains(key));
            let mut new: BTreeSet<_> = new.cloned().collect_btree();
            if new.is_empty() || self.protocol() == TransactionVersion::V2 {
                return Ok(());
            }
            self.open().await?;
            let added = self.session.add_partitions(self.identity(), &new).await;
            added.map_err(|cause| self.fail(cause))?;
            self.partitions.append(&mut new);
            Ok(())
        })
    }

    /// Queues a record in the current transaction. The caller may drop the returned [`Delivery`], because the commit
    /// fails if any record has failed.
    pub async fn send(
        &mut self,
        topic: &str,
        partition: PartitionId,
        record: ProducerRecord,
    ) -> Result<Delivery, TransactionError> {
        self.open().await?;
        self.add_partitions(&[(topic.to_owned(), partition)])
            .await?;
        let queued = self.producer.send(topic, Some(partition), record).await;
        queued.map_err(|cause| self.fail(cause))
    }

    /// Commits a group's offsets if, and only if, the transaction commits.
    pub fn send_offsets<'a>(
        &'a mut self,
        group: &'a GroupMetadata,
        offsets: &'a GroupOffsets,
    ) -> BoxFuture<'a, Result<(), TransactionError>> {
        Box::pin(async move {
            if offsets.is_empty() {
                return Ok(());
            }
            self.open().await?;
            let identity = self.identity();
            if self.protocol() == TransactionVersion::V1 && !self.groups.contains(&group.group) {
                let added = self.session.add_offsets(identity, &group.group).await;
                added.map_err(|cause| self.fail(cause))?;
                self.groups.insert(group.group.clone());
            }
            let committed = self.session.commit_offsets(identity, group, offsets).await;
            committed.map_err(|cause| self.fail(cause))
        })
    }

    /// Waits until every record queued so far has its result.
    pub async fn flush(&self) {
        self.producer.flush().await;
    }

    /// Flushes and commits. Without an open transaction it does nothing.
    pub fn commit(&mut self) -> BoxFuture<'_, Result<(), TransactionError>> {
        Box::pin(async move {
            self.flush().await;
            match &self.state {
                State::Ready => return Ok(()),
                State::Ending(TransactionResult::Commit) => {}
                _ => self.open().await?,
            }
            self.end(TransactionResult::Commit).await
        })
    }

    /// Flushes and aborts. Without an open transaction it does nothing.
    pub fn abort(&mut self) -> BoxFuture<'_, Result<(), TransactionError>> {
        Box::pin(async move {
            self.flush().await;
            match &self.state {
                State::Ready => Ok(()),
                State::Fenced(cause) => Err(Fenced.because(cause.clone())),
                State::Ending(TransactionResult::Commit) => Err(unfinished()),
                State::Open | State::Abortable(_) | State::Ending(TransactionResult::Abort) => {
                    self.end(TransactionResult::Abort).await
                }
            }
        })
    }

    /// Starts a transaction, or checks that the open one can still commit.
    async fn open(&mut self) -> Result<(), TransactionError> {
        match &self.state {
            State::Ready => {
                self.bump_epoch().await?;
                self.state = State::Open;
                Ok(())
            }
            State::Open => match self.producer.failure() {
                // Require an abort even if the partition leader rejected the producer epoch. The leader rejects the
                // epoch in two cases: the producer was fenced, or the transaction timed out. Only the result of the
                // abort shows which case applies.
                Some(cause) => Err(self.require_abort(cause)),
                None => Ok(()),
            },
            State::Abortable(cause) => Err(Abortable.because(cause.clone())),
            State::Ending(_) => Err(unfinished()),
            State::Fenced(cause) => Err(Fenced.because(cause.clone())),
        }
    }

    async fn bump_epoch(&mut self) -> Result<(), TransactionError> {
        if !self.needs_epoch_bump {
            return Ok(());
        }
        match self.session.init_producer_id(Some(self.identity())).await {
            Ok(identity) => {
                self.producer.renew(identity);
                self.needs_epoch_bump = false;
                Ok(())
            }
            Err(cause) if is_fenced(&cause) => Err(self.fail(cause)),
            Err(cause) => Err(Failed.because(cause)),
        }
    }

    async fn end(&mut self, result: TransactionResult) -> Result<(), TransactionError> {
        let previous = std::mem::replace(&mut self.state, State::Ending(result));
        if !matches!(previous, State::Ending(_)) {
            self.session.is_in_doubt = false;
        }
        let is_first_protocol = self.protocol() == TransactionVersion::V1;
        let ended = self.session.end(self.identity(), result).await;
        let is_in_doubt = self.session.is_in_doubt;
        let has_invalid_state =
            |cause: &ClientError| cause.code() == Some(ErrorCode::InvalidTxnState);
        let is_empty = is_first_protocol && self.partitions.is_empty() && self.groups.is_empty();
        match (ended, result) {
            (Ok(Some(identity)), _) => self.producer.renew(identity),
            (Ok(None), _) => {
                self.needs_epoch_bump |= is_in_doubt || self.producer.failure().is_some()
            }
            // Treat the abort as successful: no AddPartitionsToTxn took effect, so the coordinator had no transaction
            // to abort.
            (Err(cause), TransactionResult::Abort) if is_empty && has_invalid_state(&cause) => {
                self.needs_epoch_bump = true;
            }
            (Err(cause), TransactionResult::Abort) if is_fenced(&cause) => {
                return Err(self.fail(cause));
            }
            (Err(cause), _) if is_in_doubt => return Err(Unknown.because(cause)),
            (Err(cause), TransactionResult::Commit) if is_definite(&cause) => {
                return Err(self.fail(cause));
            }
            (Err(cause), _) => {
                self.state = previous;
                return Err(Failed.because(cause));
            }
        }
        self.state = State::Ready;
        self.partitions.clear();
        self.groups.clear();
        Ok(())
    }

    /// Records a failure that keeps the transaction from committing.
    fn fail(&mut self, cause: ClientError) -> TransactionError {
        if is_fenced(&cause) {
            self.state = State::Fenced(cause.clone());
            return Fenced.because(cause);
        }
        self.require_abort(cause)
    }

    fn require_abort(&mut self, cause: ClientError) -> TransactionError {
        self.state = State::Abortable(cause.clone());
        self.needs_epoch_bump = self.protocol() == TransactionVersion::V1;
        Abortable.because(cause)
    }
}

/// Whether the coordinator rejected a commit with an error that is not retriable.
fn is_definite(error: &ClientError) -> bool {
    error.code().is_some_and(|code| !code.is_retriable())
}

fn unfinished() -> TransactionError {
    Unknown.because(ClientError::Options(
        "the last commit or abort must be repeated first",
    ))
}

#[cfg(test)]
mod tests;
