//! The health report that a link probe and its response carry.
//!
//! ```text
//! report: version u8, option broker epoch u64, metadata end u64, throughput u64, is catching up bool, own waits,
//!         list of (peer i32, link failure u8, waits for the link, waits for commits, is dormant bool),
//!         disk fault u8, bytes per second to clients u64,
//!         length u32, padding
//! waits:  recent window, window of a minute
//! window: mean in ms u32, is stalled bool
//! ```
//! The throughput is unused, and is sent as 0.

use bytes::Bytes;
use chronik_replication::health::{NodeHealth, PeerWaits, Waits, Window};
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{BrokerEpoch, CollectBTree, DiskFault, LinkFailure};

use crate::broker::message_format::MessageFormat;

const FORMAT: MessageFormat = MessageFormat {
    what: "a probe",
    version: 1,
};

/// The health report that a node sends to its peers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Report {
    pub(super) broker_epoch: Option<BrokerEpoch>,
    /// The exclusive end of the metadata log that the node has applied.
    pub(super) metadata_end: u64,
    /// The rate at which the node sends to its clients.
    pub(super) client_bytes_per_second: u64,
    pub(super) is_catching_up: bool,
    pub(super) health: NodeHealth,
}

impl Report {
    /// Encodes the report, padded to at least `bytes` bytes.
    pub(super) fn encode(&self, bytes: usize) -> Bytes {
        FORMAT.encode(|w| {
            w.option(self.broker_epoch.map(BrokerEpoch::get), Writer::u64);
            w.u64(self.metadata_end);
            w.u64(0);
            w.bool(self.is_catching_up);
            write_waits(w, self.health.own);
            w.list(self.health.peers.iter(), |w, (peer, waits)| {
                w.node(*peer);
                w.u8(waits.failure.map_or(0, |failure| failure as u8));
                write_waits(w, waits.link);
                write_waits(w, waits.commits);
                w.bool(waits.is_dormant);
            });
            DiskFault::write(self.health.disk_fault, w);
            w.u64(self.client_bytes_per_second);
            w.sized(|w| {
                w.bytes
                    .extend_from_slice(&vec![0; bytes.saturating_sub(w.bytes.len())])
            });
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let read_peer = |r: &mut Reader<'_>| {
            Ok((
                r.node()?,
                PeerWaits {
                    failure: LinkFailure::read(r)?,
                    link: read_waits(r)?,
                    commits: read_waits(r)?,
                    is_dormant: r.bool()?,
                },
            ))
        };
        FORMAT.decode(bytes, |r| {
            let mut report = Self {
                broker_epoch: r.option(Reader::u64)?.map(BrokerEpoch::new),
                metadata_end: r.u64()?,
                ..Self::default()
            };
            let _throughput = r.u64()?;
            report.is_catching_up = r.bool()?;
            report.health.own = read_waits(r)?;
            report.health.peers = r.list(read_peer)?.into_iter().collect_btree();
            report.health.disk_fault = DiskFault::read(r)?;
            report.client_bytes_per_second = r.u64()?;
            let _padding = r.sized()?;
            Ok(report)
        })
    }
}

fn write_waits(w: &mut Writer, waits: Waits) {
    for window in [waits.recent, waits.minute] {
        w.u32(window.mean_ms.into());
        w.bool(window.is_stalled);
    }
}

fn read_waits(r: &mut Reader<'_>) -> Result<Waits, DecodeError> {
    let mut window = || {
        Ok::<_, DecodeError>(Window {
            mean_ms: u16::try_from(r.u32()?).unwrap_or(u16::MAX),
            is_stalled: r.bool()?,
        })
    };
    Ok(Waits {
        recent: window()?,
        minute: window()?,
    })
}

#[cfg(test)]
mod tests {
    use chronik_types::NodeId;

    use super::*;

    #[test]
    fn a_stored_report_is_read_with_any_padding() {
        let stored: &[&[u8]] = &[
            b"\x01\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x08\x01",
            b"\0\0\0\x01\x01\0\0\0\x02\0",
            b"\0\0\0\x01\0\0\0\x03\x04",
            b"\0\0\0\x03\x01\0\0\0\x04\0\0\0\0\x05\x01\0\0\0\x06\0",
            b"\x01\x02\0\0\0\0\0\0\0\x0a",
            b"\0\0\0\0",
        ];
        let waits = |mean_ms| Waits {
            recent: Window {
                mean_ms,
                is_stalled: true,
            },
            minute: Window {
                mean_ms: mean_ms + 1,
                is_stalled: false,
            },
        };
        let peer = PeerWaits {
            failure: Some(LinkFailure::LargePackets),
            is_dormant: true,
            link: waits(3),
            commits: waits(5),
        };
        let mut report = Report {
            broker_epoch: Some(BrokerEpoch::new(7)),
            metadata_end: 9,
            client_bytes_per_second: 10,
            is_catching_up: true,
            health: NodeHealth {
                own: waits(1),
                peers: [(NodeId::new(3), peer)].into(),
                ..NodeHealth::default()
            },
        };
        report.health.disk_fault = Some(DiskFault::SlowReads);

        let mut stored = stored.concat();
        assert_eq!(Report::decode(&stored).unwrap(), report);
        stored[18..26].fill(0);

        assert_eq!(report.encode(0), stored);
        let padded = report.encode(2000);
        assert_eq!(padded.len(), 2000);
        assert_eq!(Report::decode(&padded).unwrap(), report);
    }
}
