//! The numbered group members that each client library runs, and their groups.

use std::fmt;

use super::client::Library;
use super::ledger::{RECREATED, STEADY, TRIMMED};

/// The members of the classic group that reads `STEADY` and `TRIMMED`.
pub(super) const STEADY_MEMBERS: [u32; 2] = [1, 2];
/// The only member of the classic group that reads `RECREATED`.
pub(super) const RECREATED_MEMBER: u32 = 3;
/// The members of the consumer-protocol group that reads `STEADY` and `TRIMMED`.
pub(super) const CONSUMER_MEMBERS: [u32; 2] = [4, 5];
/// The members of the share group that reads `STEADY` and `TRIMMED`.
pub(super) const SHARE_MEMBERS: [u32; 2] = [6, 7];
/// One member of each group that commits offsets for `STEADY` and `TRIMMED`.
pub(super) const COMMITTING_MEMBERS: [u32; 2] = [STEADY_MEMBERS[0], CONSUMER_MEMBERS[0]];

/// How long each share member uses a consumer before it opens a new one. The first member keeps its consumer long
/// enough to experience faults. The second member replaces its consumer often, so that its fetches are known to begin
/// after the most recent acceptances were confirmed.
const SHARE_CONSUMER_SECONDS: [u32; 2] = [60, 3];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Protocol {
    Classic,
    Consumer,
    Share,
}

impl Protocol {
    pub(super) fn of(member: u32) -> Self {
        if SHARE_MEMBERS.contains(&member) {
            Self::Share
        } else if CONSUMER_MEMBERS.contains(&member) {
            Self::Consumer
        } else {
            Self::Classic
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
        })
    }
}

/// The members of a library. librdkafka's share consumer is a preview, and is left out.
pub(super) fn of(library: Library) -> impl Iterator<Item = u32> {
    let all = STEADY_MEMBERS[0]..=SHARE_MEMBERS[1];
    all.filter(move |member| library != Library::Librdkafka || !SHARE_MEMBERS.contains(member))
}

/// The group of a library's member.
pub(super) fn group(library: Library, member: u32) -> String {
    let protocol = Protocol::of(member);
    let topic = subscription(member)[0];
    format!("{library}-{protocol}-{topic}")
}

pub(super) fn subscription(member: u32) -> &'static [&'static str] {
    match member {
        RECREATED_MEMBER => &[RECREATED],
        _ => &[STEADY, TRIMMED],
    }
}

/// The command that starts a member; see `client.rs`.
pub(super) fn start_command(library: Library, member: u32) -> String {
    let group = group(library, member);
    let topics = subscription(member).join(" ");
    match SHARE_MEMBERS.iter().position(|share| *share == member) {
        Some(index) => {
            let seconds = SHARE_CONSUMER_SECONDS[index];
            format!("share {member} {seconds} {group} {topics}")
        }
        None => format!("join {member} {} {group} {topics}", Protocol::of(member)),
    }
}
