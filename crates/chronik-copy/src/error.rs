//! Why a copy stops.

use chronik_client::ClientError;
use chronik_registry_client::RegistryError;

/// The reason why a record, and so the rest of the copy, cannot be sent.
#[derive(Debug)]
pub enum CopyError {
    /// A request to one of the clusters failed.
    Cluster(ClientError),
    /// A request to the source's registry failed.
    SourceRegistry(RegistryError),
    /// A request to the target's registry failed. The string is the subject.
    TargetRegistry(String, RegistryError),
    /// The copy would lose, misplace or misread records. The string has the cause and the remedy.
    Unsafe(String),
}
