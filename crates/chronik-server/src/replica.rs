//! The partitions on this node: batch validation, appends, reads, and replication to followers.
//!
//! Out of scope: calls to the controller. ISR changes are queued here and sent by `tasks::alter_partition`.

pub(crate) mod error_code;
pub(crate) mod high_watermark_checkpoint;
pub(crate) mod manager;
pub(crate) mod partition;
pub(crate) mod range_fetch;
pub(crate) mod replication;
pub(crate) mod validator;
