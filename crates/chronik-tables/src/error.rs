//! The reasons why a table does not advance. Every error is retried, because an operator may have fixed its cause.

use std::time::Duration;
use std::{fmt, io};

use chronik_client::ClientError;
use chronik_iceberg::Invalid;
use chronik_registry_client::RegistryError;
use chronik_types::{ErrorCode, TopicId};

#[derive(Debug)]
pub(crate) enum Error {
    /// A request to the store has failed; the string describes the request.
    Store(String, io::Error),
    /// The store lets two writers create the same object.
    NoConditionalWrites,
    /// Another writer has committed first.
    Conflict,
    /// The file with this key cannot be used.
    Unreadable(String, Invalid),
    /// The table's files refer to this location, which differs from the table's current one.
    Moved(String),
    /// The table holds the rows of another topic, which has this id.
    OtherTopic(TopicId),
    /// This writer has seen the table before, but the store now has no version of it, for example after a lost mount.
    Vanished,
    /// The table's folder has files of this version, but its newest metadata file has an earlier version.
    Incomplete(u64),
    /// The table has this mode, which the writer does not support.
    OtherMode(String),
    /// The topic was deleted and recreated, so its name now has another topic id.
    TopicReplaced,
    Cluster(ClientError),
    Registry(RegistryError),
    /// The table has typed columns, but the writer has no schema registry to fill them.
    NoRegistry,
    /// The topic has had an erasure, but the list of erased records is missing from this folder of the store.
    ErasuresMissing(String),
    /// No record has arrived for this long.
    RecordTimeout(Duration),
    /// A rewrite cannot reserve memory, because the files of other tables hold it.
    NoMemory,
    /// A bug in the writer.
    Internal(String),
}

impl Error {
    /// Whether a file is missing or corrupt, in which case a retry would not help.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Unreadable(..))
            || matches!(self, Self::Store(_, cause) if cause.kind() == io::ErrorKind::NotFound)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(request, error) => write!(f, "cannot {request}: {error}"),
            Self::NoConditionalWrites => f.write_str(
                "the store ignores conditional writes (If-None-Match), without which a table could lose rows",
            ),
            Self::Conflict => f.write_str("another writer has committed first"),
            Self::Unreadable(key, cause) => write!(f, "cannot use {key}: {cause}"),
            Self::Moved(location) => write!(
                f,
                "the table was written at {location:?}, and its files name each other by that URL; use it, or remove \
                 the table's folder"
            ),
            Self::OtherTopic(id) => {
                write!(
                    f,
                    "the table holds another topic of this name, with the id {id}; if this one has replaced it, run \
                     `chronik table resume`"
                )
            }
            Self::Vanished => f.write_str(
                "its folder is gone; bring it back, or set chronik.table=off and then append for a new table of the \
                 records that the topic still has",
            ),
            Self::Incomplete(version) => write!(
                f,
                "its folder has files of version {version}, which metadata/ lacks; complete the copy of the folder, \
                 or remove all of it for a new table"
            ),
            Self::OtherMode(mode) => write!(f, "the table has the mode {mode:?}"),
            Self::TopicReplaced => f.write_str("the topic was deleted and created again"),
            Self::Cluster(error) if error.code() == Some(ErrorCode::KafkaStorageError) => {
                write!(f, "cannot read the topic: {error}; its leader has logged the cause, such as a corrupt batch")
            }
            Self::Cluster(error) => write!(f, "cannot read the topic: {error}"),
            Self::Registry(error) => write!(f, "cannot look up a schema: {error}"),
            Self::NoRegistry => f.write_str(
                "it has typed columns, and its writer has no schema registry; give every node the same one, or \
                 rebuild the table",
            ),
            Self::ErasuresMissing(folder) => write!(
                f,
                "rows of the topic were erased, and this store does not list them; copy the folder {folder} from the \
                 former \
                 store, or unset chronik.table.erasures on the topic and repeat the erasures"
            ),
            Self::RecordTimeout(time) => write!(f, "the topic's leaders have sent no record for {time:?}"),
            Self::NoMemory => f.write_str("the uploads of other tables hold the writer's memory"),
            Self::Internal(cause) => write!(f, "internal error: {cause}"),
        }
    }
}

impl std::error::Error for Error {}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        Self::Cluster(error)
    }
}

/// Use this conversion only for rows that the writer has built itself, because it reports an internal error.
impl From<Invalid> for Error {
    fn from(cause: Invalid) -> Self {
        Self::Internal(cause.to_string())
    }
}
