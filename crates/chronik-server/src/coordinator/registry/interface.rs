//! What the node needs of a schema registry. The binary supplies it, so that the server and the
//! simulation compile no schema parser.

use std::sync::Arc;

use bytes::Bytes;
use chronik_controller::acl::AclOperation;
use chronik_controller::schema_validation::SubjectStrategy;
use chronik_types::Timestamp;

pub use crate::replica::validator::schema_ids::{RecordPart, SchemaId};

/// A schema registry without I/O.
pub trait SchemaRegistry: Send + Sync {
    /// The state of an empty `_schemas`.
    fn empty_state(&self) -> Box<dyn RegistryState>;

    /// What a request does and which permission it needs. Does not read the body.
    fn access(&self, request: &RegistryRequest) -> RegistryAccess;

    /// Parses a schema; it may take long. The error is the reason for the producer.
    fn parse(&self, source: &SchemaSource) -> Result<Arc<dyn PayloadSchema>, String>;
}

/// A parsed schema.
pub trait PayloadSchema: Send + Sync {
    /// Builds what validation needs; it may take long. Returns the memory that does not grow with the text.
    fn compile(&self) -> usize;

    /// Checks a key or value, with the value of its id's header. The error is the reason for the producer.
    fn validate(&self, header: Option<&[u8]>, data: &[u8]) -> Result<(), String>;
}

/// The records of `_schemas` up to some offset.
pub trait RegistryState: Send {
    /// Applies the next record. An unreadable one blocks writes.
    fn apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>);

    /// Blocks writes because records from `offset` on are missing: their ids could be given out again.
    fn mark_damaged(&mut self, offset: i64, reason: &str);

    /// Why writes are blocked.
    fn write_block(&self) -> Option<String>;

    /// Why these records of another registry should not be taken over.
    fn handover_block(&self) -> Option<String> {
        self.write_block()
    }

    /// Records that keep the highest ids through compaction, where another registry has written none.
    fn missing_id_records(&self) -> Vec<RegistryRecord>;

    /// Records that skip the ids that the topic may have held before so many losses of records, unless the log has them.
    fn skip_lost_ids(&self, _topic: chronik_types::TopicId, _losses: u32) -> Vec<RegistryRecord> {
        Vec::new()
    }

    /// How much the state holds, in constant time.
    fn size(&self) -> RegistrySize;

    /// Checks that an id belongs to its subject; it may take long. Returns the schema if it is wanted.
    fn check_id(&self, usage: &SchemaUse) -> SchemaVerdict;

    /// A copy that later records do not change, in constant time.
    fn snapshot(&self) -> Box<dyn RegistryState>;

    /// Decides a request; it may take long. The response is valid once the records are committed, and
    /// every prefix of them is a valid state.
    fn handle(
        &self,
        request: &RegistryRequest,
        now: Timestamp,
        environment: &RegistryEnvironment,
    ) -> (RegistryResponse, Vec<RegistryRecord>);
}

/// What a request needs of the node, apart from the state.
pub struct RegistryEnvironment {
    /// The cluster's id.
    pub cluster_id: String,
    /// Whether the user may read the subjects of a topic.
    pub may_read: Box<dyn Fn(&str) -> bool + Send>,
    /// Whether the user may register under the subjects of a topic that an alias leads to.
    pub may_write: Box<dyn Fn(&str) -> bool + Send>,
    /// Whether a topic validates its payloads against the schemas of a subject.
    pub validates_payloads: Box<OfSubject>,
}

/// A question about a subject, given its context and its name.
type OfSubject = dyn Fn(&str, &str) -> bool + Send;

/// How much a registry holds, including what is soft-deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RegistrySize {
    /// The number of subjects.
    pub subjects: usize,
    /// The number of versions in all subjects.
    pub versions: usize,
    /// An estimate of the memory.
    pub bytes: usize,
}

/// A schema id in the keys or values of a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SchemaUse {
    /// The topic's name.
    pub topic: String,
    /// The context of the topic's subjects; `.` is the default one.
    pub context: String,
    /// Where the id is.
    pub part: RecordPart,
    /// The topic's strategy for that part.
    pub strategy: SubjectStrategy,
    /// The id.
    pub id: SchemaId,
    /// Whether payloads are decoded, which needs the schema itself.
    pub wants_source: bool,
}

/// An accepted id, with its schema if that was wanted, or the reason for the producer.
pub type SchemaVerdict = Result<Option<SchemaSource>, String>;

/// All that is needed to parse a schema.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SchemaSource {
    /// The `schemaType` of the REST API.
    pub format: String,
    /// The schema.
    pub text: String,
    /// The name and text of every direct or indirect reference, dependencies first.
    pub imports: Vec<(String, String)>,
}

/// A record of `_schemas`.
pub type RegistryRecord = chronik_coordinator::Record;

/// An HTTP request to the registry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistryRequest {
    /// The HTTP method.
    pub method: String,
    /// Percent-encoded.
    pub path: String,
    /// Percent-encoded, without the `?`.
    pub query: String,
    /// The HTTP body.
    pub body: Bytes,
}

/// The registry's HTTP response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistryResponse {
    /// The HTTP status.
    pub status: u16,
    /// JSON.
    pub body: Bytes,
}

impl RegistryResponse {
    /// An error in the only form that clients parse.
    pub(crate) fn error(status: u16, code: u32, message: &str) -> Self {
        let body = serde_json::json!({ "error_code": code, "message": message });
        Self {
            status,
            body: body.to_string().into(),
        }
    }
}

/// What a request does and needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistryAccess {
    /// Its name in the audit log.
    pub action: &'static str,
    /// Whether it may append records.
    pub writes: bool,
    /// The permission that it needs.
    pub right: RegistryRight,
}

/// The permission that a request needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RegistryRight {
    /// None; the response holds only what the user may read.
    Login,
    /// Read or Write on this topic.
    ReadTopic(String),
    /// This operation on this topic.
    Topic(String, AclOperation),
    /// This operation on the cluster.
    Cluster(AclOperation),
}
