//! The disk faults for which a node gives up its leaderships, although it is running and its volume shows free space.

use std::fmt;

use crate::codec::{DecodeError, Reader, Writer};

/// What is wrong with a node's disk. The numbers are stored in the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// The node's syncs are far slower than those of the other nodes.
    SlowSyncs = 1,
    /// The node's reads hang, or are far slower than those of the other nodes.
    SlowReads = 2,
    /// Writes fail.
    WriteErrors = 3,
    /// Reads fail.
    ReadErrors = 4,
    /// The filesystem has almost no free inodes.
    NoInodes = 5,
    /// Writes fail for lack of space, although the filesystem shows free space.
    Quota = 6,
}

impl DiskFault {
    /// Every fault.
    pub const ALL: [Self; 6] = [
        Self::SlowSyncs,
        Self::SlowReads,
        Self::WriteErrors,
        Self::ReadErrors,
        Self::NoInodes,
        Self::Quota,
    ];

    /// Whether the disk still works, but slowly.
    #[must_use]
    pub const fn is_slowness(self) -> bool {
        matches!(self, Self::SlowSyncs | Self::SlowReads)
    }

    /// The name in logs and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SlowSyncs => "slow_syncs",
            Self::SlowReads => "slow_reads",
            Self::WriteErrors => "write_errors",
            Self::ReadErrors => "read_errors",
            Self::NoInodes => "no_inodes",
            Self::Quota => "quota",
        }
    }

    /// Appends one byte, which is 0 for no fault.
    pub fn write(fault: Option<Self>, w: &mut Writer) {
        w.u8(fault.map_or(0, |fault| fault as u8));
    }

    /// Reads what [`Self::write`] wrote.
    pub fn read(r: &mut Reader<'_>) -> Result<Option<Self>, DecodeError> {
        let number = r.u8()?;
        match Self::ALL.into_iter().find(|fault| *fault as u8 == number) {
            None if number != 0 => Err(DecodeError::Invalid { what: "disk fault" }),
            fault => Ok(fault),
        }
    }
}

impl fmt::Display for DiskFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SlowSyncs => "syncs are far slower than on the other nodes",
            Self::SlowReads => "reads hang, or are far slower than on the other nodes",
            Self::WriteErrors => "writes fail",
            Self::ReadErrors => "reads fail",
            Self::NoInodes => "the filesystem has no free inodes",
            Self::Quota => {
                "writes find no space although the volume shows some, as when a quota is used up"
            }
        })
    }
}
