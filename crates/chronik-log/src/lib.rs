//! Partition logs in Kafka's file formats, and the node's journal that makes them durable.
//!
//! The path of a batch: segment (page cache) → journal queue → one `fdatasync` for the whole group commit → the durable
//! end advances → listener. [`LogManager`] owns the journal and all logs of a data directory; [`PartitionLog`] is one
//! partition. [`inspect`] reads the directory of a stopped node.
//!
//! Maintains I1 (nothing acknowledged is lost), I7 (each sequence is stored once), I8 (no aborted or undecided record
//! for `read_committed`) and I13 (a torn tail is truncated, a hole is reported). File formats:
//! `docs/contributing/format.md`. Out of scope: replication and high watermarks.

mod batch;
mod codec_pool;
mod config;
mod epochs;
mod error;
mod index;
pub mod inspect;
mod journal;
mod log;
mod manager;
mod producers;
mod read_ahead;
mod shared;
mod stats;
mod transactions;

pub use batch::checksum;
pub use codec_pool::{CodecPool, CodecPoolBusy};
pub use config::{LogConfig, LogManagerOptions, MaintenanceOptions, TimestampType};
pub use error::{AppendError, FileError, LogError, OpenError, ReadError};
pub use journal::backlog::BacklogPermit;
pub use journal::scan::JournalHole;
pub use log::arrival::{ARRIVAL_TOLERANCE_MS, Arrival};
pub use log::{
    AppendAsLeader, AppendImported, Appended, CleanupOffsets, Compaction, CompactionProgress,
    CompactionRun, CorruptRange, Damage, DeletedSegment, FileRegion, Finding, LocalRetention,
    LogOffsets, LogRead, Loss, NextDeletion, PartitionKey, PartitionLog, ReadCursor,
    ReplicaStanding, Retained, SegmentInfo, SegmentScrub, StableView, UpcomingRead, read_ahead,
};
pub use manager::{
    DiskActivity, DurableListener, IntegrityStats, LogManager, Progress, RecoveryReport,
    SalvagedLogs, StableOffsets,
};
pub use producers::{ActiveProducer, TransactionalWrite, VerificationGuard};
pub use stats::{LogStats, SYNC_MICROS_BOUNDS};
pub use transactions::{AbortedTransaction, ControlRecord};
