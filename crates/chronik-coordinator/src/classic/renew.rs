//! Applies a group record to a member that already exists.
//!
//! While the shard loads, the last record of a member wins. A record is also replayed right after it was appended. In
//! that case the member keeps the state that the record does not contain: its other protocols, its session and its
//! parked requests.

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_protocol::generated::group_metadata_value::MemberMetadata;

use super::{ClassicGroup, release};
use crate::classic::member::timeouts;
use crate::group::request::Protocol;

impl ClassicGroup {
    /// Updates an existing member from its record. The caller updates the member's memory charge afterwards.
    pub(super) fn renew(&mut self, record: &MemberMetadata) {
        self.renew_protocols(record);
        self.renew_instance(record);
        let Some(member) = self.members.get_mut(&record.member_id) else {
            return;
        };
        if member.assignment != record.assignment {
            member.assignment = Bytes::copy_from_slice(&record.assignment);
        }
        (member.session_timeout, member.rebalance_timeout) = timeouts(record);
        if member.client.id != record.client_id {
            member.client.id = record.client_id.detached();
        }
        if member.client.host != record.client_host {
            member.client.host = record.client_host.detached();
        }
    }

    /// Replaces all of the member's protocols with the one in the record if the two subscriptions differ, because the
    /// record is then newer.
    fn renew_protocols(&mut self, record: &MemberMetadata) {
        let Some(chosen) = &self.protocol else { return };
        let Some(member) = self.members.get_mut(&record.member_id) else {
            return;
        };
        let mut known = member.protocols.iter();
        if known.any(|p| p.name == *chosen && p.metadata == record.subscription) {
            return;
        }
        for protocol in &member.protocols {
            release(&mut self.supported, &protocol.name);
        }
        member.protocols = vec![Protocol {
            name: chosen.clone(),
            metadata: Bytes::copy_from_slice(&record.subscription),
        }];
        *self.supported.entry(chosen.clone()).or_default() += 1;
    }

    fn renew_instance(&mut self, record: &MemberMetadata) {
        let Some(member) = self.members.get_mut(&record.member_id) else {
            return;
        };
        if member.instance == record.group_instance_id {
            return;
        }
        if let Some(before) = &member.instance
            && self.statics.get(before) == Some(&member.id)
        {
            self.statics.remove(before);
        }
        member.instance = record.group_instance_id.as_ref().map(Str::detached);
        if let Some(instance) = &member.instance {
            self.statics.insert(instance.clone(), member.id.clone());
        }
    }
}
