//! The kinds of controller requests and their wire numbers. A response has the same kind as its request.
//!
//! ```text
//! head of a request or a response: kind u8, version u8
//! ```
//! The enum and its conversions are generated from one table, so that a new kind cannot be left out of any of them.

use chronik_types::codec::{DecodeError, Reader, Writer};

/// The version in which every kind is written, and the newest version that can be read.
const VERSION: u8 = 0;
/// The version of a request that ends with the author of a change for the trash.
const WITH_AUTHOR: u8 = 1;

macro_rules! kinds {
    ($($name:ident = $number:literal;)*) => {
        /// The kind of a request or response.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u8)]
        pub(crate) enum RequestKind {
            $($name = $number,)*
        }

        impl RequestKind {
            /// Every kind.
            #[cfg(test)]
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)*];

            const fn from_number(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$name),)*
                    _ => None,
                }
            }

            pub(crate) const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }
    };
}

// Numbers are never reused.
kinds! {
    CreateCluster = 1;
    RegisterBroker = 2;
    UpdateBrokerStatus = 3;
    RemoveBroker = 4;
    CreateTopics = 5;
    DeleteTopics = 6;
    CreatePartitions = 7;
    IncrementalAlterConfigs = 8;
    AllocateProducerIds = 9;
    AlterPartition = 10;
    ElectLeaders = 11;
    BalanceLeaders = 12;
    RaiseInternalTopics = 13;
    UpdateFeatures = 14;
    AlterPartitionReassignments = 15;
    Operate = 16;
    AdvanceMoves = 17;
    CompleteElections = 18;
    // 30 is reserved for the envelope in `requester.rs`.
    CreateAcls = 31;
    DeleteAcls = 32;
    AlterScramCredentials = 35;
    CreateAdmin = 36;
    AlterToken = 37;
    AlterClientQuotas = 45;
    AlterTrash = 46;
}

impl RequestKind {
    pub(crate) fn write_head(self, w: &mut Writer, has_author: bool) {
        w.u8(self as u8);
        w.u8(if has_author { WITH_AUTHOR } else { VERSION });
    }

    /// Reads the head of a request or response, and refuses unknown kinds and newer versions. `what` names the message
    /// in errors. Also returns whether the message ends with an author.
    pub(crate) fn read_head(
        r: &mut Reader<'_>,
        what: &'static str,
    ) -> Result<(Self, bool), DecodeError> {
        let number = r.u8()?;
        let version = r.u8()?;
        let kind =
            Self::from_number(number).ok_or(DecodeError::UnknownKind { what, kind: number })?;
        let newest = match kind {
            Self::DeleteTopics | Self::IncrementalAlterConfigs => WITH_AUTHOR,
            _ => VERSION,
        };
        if version > newest {
            return Err(DecodeError::UnsupportedVersion {
                what: kind.name(),
                version,
                newest,
            });
        }
        Ok((kind, version == WITH_AUTHOR))
    }
}
