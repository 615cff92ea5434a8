//! Tests of the order of the shard's appends, and of the offset that invalidates cached schema ids.

use chronik_types::Timestamp;

use super::super::interface::{
    RegistryEnvironment, RegistryRequest, RegistryResponse, RegistrySize, SchemaUse, SchemaVerdict,
};
use super::*;

const NOW: Now = Now {
    instant: Instant::from_nanos(0),
    wall: Timestamp::from_millis(0),
    is_expiry_suspended: false,
    serving_since: None,
};

/// A test state that counts each record that has a value as one version. It reports that two batches of id records are
/// missing.
#[derive(Clone, Default)]
struct Versions(usize);

impl RegistryState for Versions {
    fn apply(&mut self, _: i64, _: Option<&[u8]>, value: Option<&[u8]>) {
        self.0 += usize::from(value.is_some());
    }

    fn mark_damaged(&mut self, _: i64, _: &str) {}

    fn write_block(&self) -> Option<String> {
        None
    }

    fn missing_id_records(&self) -> Vec<Record> {
        vec![record(1, 600_000), record(2, 600_000)]
    }

    fn size(&self) -> RegistrySize {
        RegistrySize {
            versions: self.0,
            ..RegistrySize::default()
        }
    }

    fn check_id(&self, _: &SchemaUse) -> SchemaVerdict {
        unreachable!("the shard checks no id")
    }

    fn snapshot(&self) -> Box<dyn RegistryState> {
        Box::new(self.clone())
    }

    fn handle(
        &self,
        _: &RegistryRequest,
        _: Timestamp,
        _: &RegistryEnvironment,
    ) -> (RegistryResponse, Vec<Record>) {
        unreachable!("the shard decides no request")
    }
}

fn record(key: u8, value_bytes: usize) -> Record {
    Record {
        key: vec![key].into(),
        value: Some(vec![0; value_bytes].into()),
    }
}

fn shard() -> RegistryShard {
    RegistryShard::of(Box::new(Versions::default()))
}

/// Requests an append of a record with key 9. Returns the key of the record that the shard actually appends, and the
/// shard's reply.
fn change(shard: &mut RegistryShard) -> (u8, Reply) {
    let request = Request::Append(shard.next, vec![record(9, 1)]);
    let decision = shard.handle(NOW, request, Ticket(0));
    let key = decision.records[0].key[0];
    (key, shard.finish(NOW, decision, Ok(())).remove(0).reply)
}

#[test]
fn a_new_leader_appends_its_id_records_in_order_before_any_change_also_after_a_failure() {
    let mut shard = shard();
    shard.loaded(NOW);
    let first = shard.due(NOW).unwrap();
    let failed = Err(AppendFailed::NotEnoughReplicas);
    assert!(shard.finish(NOW, first, failed).is_empty());
    assert!(shard.next_deadline().is_none() && shard.due(NOW).is_none());
    assert!(matches!(change(&mut shard), (1, Reply::Stale)));
    assert!(matches!(change(&mut shard), (2, Reply::Stale)));
    assert!(matches!(change(&mut shard), (9, Reply::Appended(_))));
    assert!(shard.next_deadline().is_none());
}

#[test]
fn only_a_record_that_adds_no_version_invalidates_cached_ids() {
    let mut shard = shard();
    let bytes = Bytes::new();
    let changed = [Some(&bytes), None, Some(&bytes)].map(|value| {
        shard.replay(Some(&bytes), value).unwrap();
        shard.changed.get()
    });
    assert_eq!(changed, [0, 2, 2]);
}

#[test]
fn a_read_gets_the_committed_state_at_once_while_a_change_is_not_committed() {
    let mut shard = shard();
    change(&mut shard);
    change(&mut shard);
    // For each high watermark: the number of versions in the reply, and whether the reply is sent at once.
    let reads = [0, 1, 2].map(|committed| {
        let decision = shard.handle(NOW, Request::Read(Offset::new(committed)), Ticket(0));
        let Answer { reply, after, .. } = shard.finish(NOW, decision, Ok(())).remove(0);
        let Reply::Snapshot(read) = reply else {
            panic!("another reply")
        };
        (read.state.size().versions, matches!(after, After::Now))
    });
    assert_eq!(reads, [(2, false), (1, true), (2, false)]);
}
