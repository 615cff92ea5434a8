//! Why a step of a migration or a restore failed.

use std::fmt;

use chronik_client::ClientError;
use chronik_remote::CatalogTopic;

use crate::listed_topic::ListedTopic;

/// Why a step failed.
#[derive(Debug)]
pub enum Error {
    /// A request to the source failed.
    Source(ClientError),
    /// A request to the target failed.
    Target(ClientError),
    /// A topic name matches several topics of a backup.
    Ambiguous(Vec<ListedTopic>),
    /// The target has unrelated topics under the names of these topics of a backup. The text has the general remedies.
    NameTaken(Vec<CatalogTopic>, String),
    /// Any other failure, with its cause and, if there is one, the remedy.
    Failed(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Source(error) => write!(f, "source: {error}"),
            Self::Target(error) => write!(f, "target: {error}"),
            Self::Ambiguous(topics) => {
                let name = topics.first().map_or("", |listed| &listed.topic.name);
                write!(
                    f,
                    "the backup has {} topics named {name}; restore one by its id",
                    topics.len()
                )
            }
            Self::NameTaken(_, text) | Self::Failed(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Error {}
