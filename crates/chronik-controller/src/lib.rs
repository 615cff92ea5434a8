//! Metadata records, image and the controller's decisions, without I/O.
//!
//! [`Controller::decide`] turns a [`ControllerRequest`] into [`MetadataRecord`]s. A batch of records is one
//! [`MetadataEntry`] of the metadata log, and [`MetadataImage::apply`] applies the entries to every node's image.
//! Applying never fails and never makes a decision, so all images are prefixes of one history (I4). Each entry names
//! the state that it was decided on, and is ignored in any other state (I15). Absent on purpose: runtime, files, clock
//! and entropy. The caller passes in randomness.

pub mod acl;
mod advice;
pub mod applied_files;
pub mod backup;
mod batch;
pub mod broker_config;
mod controller;
pub mod copied_acls;
mod credentials;
mod deleted_topics;
pub mod disconnects;
mod durability;
mod election;
mod entry;
mod error;
pub mod group_config;
mod growth;
mod history;
mod image;
mod intent;
mod log_ends;
mod missing_directory;
pub mod node_settings;
mod operation;
mod placement;
mod planner;
pub mod protections;
mod quorum_recovery;
mod quota;
mod random;
mod readiness;
mod reassignment;
mod record;
pub mod record_losses;
pub mod registry_topic;
mod request;
mod response;
pub mod schema_validation;
mod snapshot;
pub mod table;
pub mod tiering;
pub mod topic_config;
pub mod topic_import;
pub mod trash;
mod typed_request;

pub use batch::{BatchFull, DecisionBatch};
pub use controller::recovery::{PartitionRisk, RecoveryPlan};
pub use controller::{Controller, ControllerSettings, Decision, KAFKA_REASSIGNMENT};
pub use credentials::{
    AlterScramCredentials, AlterToken, CreateAdmin, CredentialRecord, Credentials, DelegationToken,
    ScramAlteration, ScramCredential, ScramCredentials, ScramMechanism, SecretBytes, TokenChange,
};
pub use deleted_topics::Deletion;
pub use durability::effective_min_isr;
pub use entry::{EntryTooLarge, MetadataEntry};
pub use error::{ApiError, ItemResult};
pub use history::History;
pub use image::delta::{MetadataDelta, TopicDelta};
pub use image::{ApplyOutcome, BrokerRegistration, MetadataImage, TopicImage, TrashRules};
pub use intent::{Drain, MoveCause, NodeIntent, PlannedMove};
pub use log_ends::choice::{ChosenLeader, LogTail, PendingElection};
pub use log_ends::{LogEnd, LogEnds};
pub use operation::{
    AdvanceMovesResult, Disk, Load, Move, NodeChange, Operate, Operation, Plan, Unplaced, Usage,
};
pub use quorum_recovery::QuorumRecovery;
pub use quota::{
    AlterClientQuotas, ClientQuotas, QuotaAlteration, QuotaEntity, QuotaFilter, QuotaKey,
    QuotaName, QuotaValue, QuotaValues, ResolvedQuota,
};
pub use random::Random;
pub use record::{
    BrokerRegistered, ConfigResource, Listener, MAX_RECORDS_PER_USER_REQUEST, MetadataRecord,
    PartitionRegistration, Reassignment, SupportedFeature,
};
pub use request::requester::Requester;
pub use request::{
    AlterConfigOp, AlterPartition, AlterPartitionItem, AlterPartitionReassignments,
    ConfigAlteration, ControllerRequest, CreatableTopic, CreateCluster, CreatePartitions,
    CreatePartitionsTopic, CreateTopics, DeleteTopics, DirectoryState, ElectLeaders, ElectionType,
    FeatureUpdate, IncrementalAlterConfigs, PartitionReassignment, RegisterBroker, TopicRef,
    UpdateBrokerStatus, UpdateFeatures, UpgradeType, WantedReplicas, WantedStatus,
};
pub use response::{
    AlterPartitionResults, BalancedLeaders, ControllerResponse, CreatedTopic, DeletedTopic,
    PartitionResults, ProducerIdBlock,
};
pub use typed_request::{AllocateProducerIds, CreateAcls, DeleteAcls, RemoveBroker, TypedRequest};
