//! Transcripts of one leader.

use super::*;
use chronik_types::ErrorCode;

const ME: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);
const THREE: NodeId = NodeId::new(3);
const BROKER_EPOCH: BrokerEpoch = BrokerEpoch::new(7);
const LAG_MAX: Duration = Duration::from_secs(30);

fn at(offset: i64) -> Offset {
    Offset::new(offset)
}

fn seconds(seconds: u64) -> Instant {
    Instant::default() + Duration::from_secs(seconds)
}

/// A broker lookup in which every broker is active with its first broker epoch.
fn all(_: NodeId) -> Option<BrokerEpoch> {
    Some(BROKER_EPOCH)
}

fn registration(partition_epoch: i32, isr: &[NodeId]) -> Registration {
    Registration {
        leader_epoch: LeaderEpoch::new(3),
        partition_epoch: PartitionEpoch::new(partition_epoch),
        replicas: vec![ME, TWO, THREE],
        isr: isr.to_vec(),
        elr: vec![],
    }
}

fn settings(min_isr: usize) -> LeaderSettings {
    LeaderSettings {
        durability: Durability::QuorumFsync,
        min_isr: MinIsr(min_isr),
        lag_max: LAG_MAX,
    }
}

fn leader(isr: &[NodeId], known: i64, end: i64, min_isr: usize) -> Leader {
    let log = LeaderLog {
        durable_end: at(end),
        log_end: at(end),
    };
    let registration = registration(0, isr);
    Leader::new(
        seconds(0),
        ME,
        &registration,
        at(known),
        log,
        settings(min_isr),
    )
}

/// A fetch from a follower that has synced its whole log.
fn fetch(node: NodeId, end: i64) -> FollowerFetch {
    FollowerFetch {
        node,
        broker_epoch: BROKER_EPOCH,
        fetch_offset: at(end),
        durable_offset: Some(at(end)),
        log_start: at(0),
        cleanup: CleanupReport::default(),
    }
}

/// Appends up to `end`, and makes the records durable immediately.
fn append(leader: &mut Leader, now: Instant, end: i64) -> Option<Offset> {
    leader.on_append(now, at(end));
    leader.on_local_durable(at(end))
}

fn members(effects: &LeaderEffects) -> Vec<i32> {
    let proposal = effects.proposal.as_ref();
    proposal.map_or(vec![], |p| p.isr.iter().map(|m| m.0.get()).collect())
}

#[test]
fn a_sole_in_sync_replica_commits_every_durable_record() {
    let mut leader = leader(&[ME], 0, 7, 1);
    assert_eq!(leader.high_watermark(), at(7));
    leader.on_append(seconds(1), at(10));
    assert_eq!(leader.on_local_durable(at(9)), Some(at(9)));
    assert_eq!(leader.on_local_durable(at(8)), None);
    assert_eq!(leader.high_watermark(), at(9));
}

#[test]
fn the_high_watermark_waits_for_the_slowest_in_sync_replica() {
    let mut leader = leader(&[ME, TWO], 2, 7, 1);
    assert_eq!(leader.high_watermark(), at(2));
    assert_eq!(append(&mut leader, seconds(1), 10), None);
    let effects = leader
        .on_fetch(seconds(1), &fetch(TWO, 8), at(0), &all)
        .unwrap();
    assert_eq!(effects.high_watermark, Some(at(8)));
    let effects = leader
        .on_fetch(seconds(1), &fetch(TWO, 10), at(0), &all)
        .unwrap();
    assert_eq!(effects.high_watermark, Some(at(10)));
}

#[test]
fn in_quorum_memory_a_follower_joins_only_after_it_has_synced_its_backlog() {
    let mut leader = leader(&[ME], 7, 7, 1);
    leader.stage_settings(LeaderSettings {
        durability: Durability::QuorumMemory,
        ..settings(1)
    });
    for (durable_offset, isr) in [(Some(at(0)), vec![]), (None, vec![1, 2])] {
        let fetch = FollowerFetch {
            durable_offset,
            ..fetch(TWO, 7)
        };
        let effects = leader.on_fetch(seconds(1), &fetch, at(0), &all).unwrap();
        assert_eq!(members(&effects), isr);
        assert_eq!(leader.waits_for(TWO), !isr.is_empty());
    }
}

#[test]
fn a_followers_unsynced_records_count_only_in_quorum_memory() {
    let mut strong = leader(&[ME, TWO], 0, 7, 1);
    let mut weak = strong.clone();
    let mut memory = settings(1);
    memory.durability = Durability::QuorumMemory;
    assert_eq!(weak.on_settings(memory), None);
    let mut lagging = fetch(TWO, 7);
    for (durable, committed) in [(None, None), (Some(at(4)), Some(at(4)))] {
        lagging.durable_offset = durable;
        let effects = strong.on_fetch(seconds(1), &lagging, at(0), &all).unwrap();
        assert_eq!(effects.high_watermark, committed);
    }
    let effects = weak.on_fetch(seconds(1), &lagging, at(0), &all).unwrap();
    assert_eq!(effects.high_watermark, Some(at(7)));
}

#[test]
fn an_older_epoch_is_fenced_and_a_newer_one_is_unknown() {
    let leader = leader(&[ME], 0, 0, 1);
    let check = |epoch| leader.check_epoch(Some(LeaderEpoch::new(epoch)));
    assert_eq!(leader.check_epoch(None), Ok(()));
    assert_eq!(check(3), Ok(()));
    assert_eq!(check(2), Err(EpochRefused::Fenced));
    assert_eq!(check(4), Err(EpochRefused::Unknown));
}

#[test]
fn acks_all_needs_the_required_replicas_and_acks_one_does_not() {
    let alone = leader(&[ME], 0, 0, 2);
    let refused = AppendRefused::NotEnoughReplicas {
        in_sync: 1,
        required: MinIsr(2),
    };
    assert_eq!(alone.check_append(Acks::All), Err(refused));
    assert_eq!(alone.check_append(Acks::Leader), Ok(()));
    assert_eq!(leader(&[ME], 0, 0, 1).check_append(Acks::All), Ok(()));
}

#[test]
fn an_isr_that_shrank_below_the_minimum_blocks_the_high_watermark() {
    let mut leader = leader(&[ME, TWO], 5, 5, 2);
    let effects = leader.on_registration(seconds(1), &registration(1, &[ME]), &all);
    assert_eq!(effects, LeaderEffects::default());
    assert_eq!(append(&mut leader, seconds(1), 9), None);
    assert_eq!(leader.high_watermark(), at(5));
}

#[test]
fn a_registration_that_is_not_newer_or_of_another_leader_epoch_changes_nothing() {
    let mut leader = leader(&[ME, TWO], 0, 5, 1);
    let _ = leader.on_registration(seconds(1), &registration(0, &[ME]), &all);
    let mut other = registration(4, &[ME]);
    other.leader_epoch = LeaderEpoch::new(4);
    let _ = leader.on_registration(seconds(1), &other, &all);
    assert_eq!(leader.high_watermark(), at(0));
    let effects = leader.on_registration(seconds(1), &registration(1, &[ME]), &all);
    assert_eq!(effects.high_watermark, Some(at(5)));
}

#[test]
fn a_follower_is_proposed_for_the_isr_only_after_it_reached_the_high_watermark() {
    let mut leader = leader(&[ME], 0, 7, 1);
    let effects = leader
        .on_fetch(seconds(1), &fetch(TWO, 6), at(0), &all)
        .unwrap();
    assert_eq!(effects.proposal, None);
    let effects = leader
        .on_fetch(seconds(1), &fetch(TWO, 7), at(0), &all)
        .unwrap();
    assert_eq!(members(&effects), [1, 2]);
    // Only one proposal is pending at a time, even if another follower is ready.
    let effects = leader
        .on_fetch(seconds(1), &fetch(THREE, 7), at(0), &all)
        .unwrap();
    assert_eq!(effects.proposal, None);
    let effects = leader.on_registration(seconds(1), &registration(1, &[ME, TWO]), &all);
    assert_eq!(members(&effects), [1, 2, 3]);
}

#[test]
fn a_follower_below_the_start_of_the_epoch_does_not_join_whatever_the_high_watermark() {
    // The true high watermark may be anywhere up to 7, but this leader only knows that it is at least 2.
    let mut leader = leader(&[ME, THREE], 2, 7, 1);
    let effects = leader
        .on_fetch(seconds(1), &fetch(TWO, 5), at(0), &all)
        .unwrap();
    assert_eq!(effects.proposal, None);
    let effects = leader
        .on_fetch(seconds(1), &fetch(TWO, 7), at(0), &all)
        .unwrap();
    assert_eq!(members(&effects), [1, 2, 3]);
}

#[test]
fn a_follower_joins_only_with_the_broker_epoch_in_the_metadata() {
    let mut leader = leader(&[ME], 0, 7, 1);
    for known in [None, Some(BrokerEpoch::new(8))] {
        let effects = leader.on_fetch(seconds(1), &fetch(TWO, 7), at(0), &|_| known);
        assert_eq!(effects.unwrap().proposal, None);
    }
    // The broker is unfenced while the partition is idle. No fetch arrives, so `check` proposes the follower.
    assert_eq!(members(&leader.check(seconds(2), &all)), [1, 2]);
}

#[test]
fn a_follower_joins_only_after_it_reached_the_leaders_log_start_offset() {
    let mut leader = leader(&[ME], 0, 7, 1);
    let mut fetch = fetch(TWO, 7);
    let effects = leader.on_fetch(seconds(1), &fetch, at(7), &all).unwrap();
    assert_eq!(
        effects.proposal, None,
        "its records may differ from those that the leader has deleted"
    );
    fetch.log_start = at(7);
    let effects = leader.on_fetch(seconds(1), &fetch, at(7), &all).unwrap();
    assert_eq!(members(&effects), [1, 2]);
}

#[test]
fn a_fetch_with_a_stale_broker_epoch_from_a_non_replica_or_beyond_the_log_end_is_refused() {
    let mut leader = leader(&[ME, TWO], 0, 7, 1);
    let mut later = fetch(TWO, 3);
    later.broker_epoch = BROKER_EPOCH.next();
    let _ = leader.on_fetch(seconds(1), &later, at(0), &all);
    let mut refused = |node, end| leader.on_fetch(seconds(1), &fetch(node, end), at(0), &all);
    assert_eq!(refused(TWO, 7), Err(FetchRefused::StaleBrokerEpoch));
    assert_eq!(refused(NodeId::new(9), 7), Err(FetchRefused::NotReplica));
    assert_eq!(refused(THREE, 8), Err(FetchRefused::BeyondEnd));
    assert_eq!(leader.high_watermark(), at(3));
}

#[test]
fn a_proposed_member_counts_until_the_outcome_is_known() {
    let mut leader = leader(&[ME], 0, 7, 1);
    let proposed = leader
        .on_fetch(seconds(1), &fetch(TWO, 7), at(0), &all)
        .unwrap();
    let proposal = proposed.proposal.unwrap();
    assert_eq!(append(&mut leader, seconds(1), 9), None);
    let lost = Err(ErrorCode::RequestTimedOut);
    let effects = leader.on_response(seconds(2), &proposal, lost, &all);
    assert_eq!(effects, LeaderEffects::default());
    let again = leader.next_check().unwrap();
    let effects = leader.check(again, &all);
    assert_eq!(effects.proposal.as_ref(), Some(&proposal));
    assert_eq!(effects.high_watermark, None);
    // The follower was fenced meanwhile, so the controller rejects the proposal for good.
    let refused = Err(ErrorCode::IneligibleReplica);
    let effects = leader.on_response(seconds(3), &proposal, refused, &|_| None);
    assert_eq!(effects.high_watermark, Some(at(9)));
}

#[test]
fn a_removed_member_counts_until_the_controller_has_removed_it() {
    let mut leader = leader(&[ME, TWO], 7, 7, 1);
    let _ = leader.on_fetch(seconds(1), &fetch(TWO, 7), at(0), &all);
    assert_eq!(leader.next_check(), None, "nothing to do while it is idle");
    append(&mut leader, seconds(100), 9);
    let effects = leader.check(seconds(130), &all);
    assert_eq!(effects, LeaderEffects::default());
    let expires = leader.next_check().unwrap();
    assert!(expires > seconds(130) && expires < seconds(131));
    let effects = leader.check(expires, &all);
    assert_eq!(members(&effects), [1]);
    assert_eq!(effects.high_watermark, None);
    let proposal = effects.proposal.unwrap();
    let accepted = registration(1, &[ME]);
    let effects = leader.on_response(seconds(132), &proposal, Ok(&accepted), &all);
    assert_eq!(effects.high_watermark, Some(at(9)));
}

#[test]
fn a_stale_proposal_waits_for_the_metadata_and_is_not_repeated() {
    let mut leader = leader(&[ME], 0, 7, 1);
    let proposed = leader
        .on_fetch(seconds(1), &fetch(TWO, 7), at(0), &all)
        .unwrap();
    let stale = Err(ErrorCode::InvalidUpdateVersion);
    let effects = leader.on_response(seconds(1), &proposed.proposal.unwrap(), stale, &all);
    assert_eq!(effects, LeaderEffects::default());
    assert_eq!(leader.check(seconds(9), &all), LeaderEffects::default());
    assert_eq!(append(&mut leader, seconds(9), 9), None);
}

#[test]
fn a_damaged_leader_resigns_only_if_the_isr_has_another_member() {
    assert_eq!(leader(&[ME], 7, 7, 1).resign(), LeaderEffects::default());
    let mut leader = leader(&[ME, TWO], 7, 7, 1);
    let effects = leader.resign();
    assert_eq!(members(&effects), [2]);
    assert!(leader.has_resigned());
    assert_eq!(leader.resign(), LeaderEffects::default(), "one at a time");
    let refused = Err(ErrorCode::IneligibleReplica);
    let proposal = effects.proposal.unwrap();
    let _ = leader.on_response(seconds(1), &proposal, refused, &all);
    assert!(!leader.has_resigned());
    assert_eq!(members(&leader.resign()), [2]);
}

#[test]
fn an_elr_member_is_a_complete_replica_but_the_leader_cannot_resign_to_it() {
    let mut leader = leader(&[ME], 7, 7, 1);
    assert!(!leader.has_other_complete_replica());
    let mut left = registration(1, &[ME]);
    left.elr = vec![TWO];
    let _ = leader.on_registration(seconds(1), &left, &all);
    assert!(leader.has_other_complete_replica());
    assert_eq!(leader.resign(), LeaderEffects::default());
    assert!(!leader.has_resigned());
    let _ = leader.on_registration(seconds(1), &registration(2, &[ME]), &all);
    assert!(!leader.has_other_complete_replica());
}

#[test]
fn a_follower_whose_syncs_take_longer_than_its_fetches_stays_in_sync() {
    let mut leader = leader(&[ME, TWO], 0, 0, 1);
    // One record and one fetch arrive every second. The follower's synced offset is always three records behind.
    for second in 1..200 {
        let end = i64::try_from(second).unwrap();
        append(&mut leader, seconds(second), end);
        let mut fetch = fetch(TWO, end);
        fetch.durable_offset = Some(at((end - 3).max(0)));
        let effects = leader
            .on_fetch(seconds(second), &fetch, at(0), &all)
            .unwrap();
        assert_eq!(effects.proposal, None, "after {second} s");
    }
    // The follower's disk hangs. It keeps fetching, but that does not keep it in the ISR.
    let mut hung = fetch(TWO, 199);
    hung.durable_offset = Some(at(196));
    let effects = leader.on_fetch(seconds(240), &hung, at(0), &all).unwrap();
    assert_eq!(members(&effects), [1]);
}

#[test]
fn the_high_watermark_waits_briefly_for_a_follower_that_is_about_to_join() {
    let mut leader = leader(&[ME], 7, 7, 1);
    let _ = leader.on_fetch(seconds(1), &fetch(TWO, 0), at(0), &all);
    append(&mut leader, seconds(1), 8);
    // The follower has reached the log end offset of its previous fetch, but the log has grown since.
    let effects = leader
        .on_fetch(seconds(1), &fetch(TWO, 7), at(0), &all)
        .unwrap();
    assert_eq!(effects, LeaderEffects::default());
    assert_eq!(append(&mut leader, seconds(1), 9), None);
    let given_up = leader.next_check().unwrap();
    assert!(given_up <= seconds(3));
    let mut without = leader.clone();
    assert_eq!(without.check(given_up, &all).high_watermark, Some(at(9)));
    let effects = leader
        .on_fetch(seconds(1), &fetch(TWO, 8), at(0), &all)
        .unwrap();
    assert_eq!(members(&effects), [1, 2]);
}

#[test]
fn the_low_watermark_is_the_lowest_log_start_offset_of_the_live_replicas() {
    let mut leader = leader(&[ME, TWO], 0, 7, 1);
    let mut deleted = fetch(TWO, 7);
    deleted.log_start = at(4);
    let _ = leader.on_fetch(seconds(1), &deleted, at(0), &all);
    assert_eq!(leader.low_watermark(at(5), &all), at(0));
    let without_three = |node| all(node).filter(|_| node != THREE);
    assert_eq!(leader.low_watermark(at(5), &without_three), at(4));
    // A follower with an empty log does not hold back the low watermark. Its log start offset only advances once it
    // gets the batch that contains the leader's log start offset, and it may lack the disk space for that batch.
    let mut empty = fetch(THREE, 3);
    empty.log_start = at(3);
    let _ = leader.on_fetch(seconds(1), &empty, at(5), &all);
    assert_eq!(leader.low_watermark(at(5), &all), at(4));
}

#[test]
fn a_new_leader_has_caught_up_once_its_high_watermark_reaches_the_epoch_start() {
    let mut new = leader(&[ME, TWO], 4, 10, 1);
    append(&mut new, seconds(0), 12);
    assert!(!new.has_caught_up());
    for (end, has_caught_up) in [(9, false), (10, true)] {
        let fetched = new.on_fetch(seconds(0), &fetch(TWO, end), at(0), &all);
        assert_eq!(fetched.unwrap().high_watermark, Some(at(end)));
        assert_eq!(new.has_caught_up(), has_caught_up);
    }
}

#[test]
fn a_follower_that_switches_to_quorum_memory_before_its_idle_leader_stays_in_sync() {
    let mut leader = leader(&[ME, TWO], 7, 7, 2);
    let mut whole = fetch(TWO, 7);
    whole.durable_offset = None;
    let _ = leader.on_fetch(seconds(1), &whole, at(0), &all).unwrap();
    let mut memory = settings(2);
    memory.durability = Durability::QuorumMemory;
    assert_eq!(leader.on_settings(memory), None);
    // The follower does not fetch again, because it has nothing new to report.
    assert_eq!(leader.check(seconds(100), &all).proposal, None);
}

/// Sends a fetch from a caught-up follower with this cleanup report, and returns the proposed ISR.
fn report(leader: &mut Leader, now: Instant, node: NodeId, cleanup: CleanupReport) -> Vec<i32> {
    let fetch = FollowerFetch {
        cleanup,
        ..fetch(node, 100)
    };
    members(&leader.on_fetch(now, &fetch, at(0), &all).unwrap())
}

fn cleaned(offset: i64) -> CleanupReport {
    CleanupReport {
        cleaned: at(offset),
        is_rebuilding: false,
    }
}

/// Reviews the removal offset of a leader that has compacted below 90, with an absence limit of one minute.
fn review(leader: &mut Leader, now: u64, down_for: u64) -> (i64, bool, Vec<NodeId>) {
    let absences = Absences {
        limit: Duration::from_secs(60),
        down_for: &|node| Duration::from_secs(if node == THREE { down_for } else { 0 }),
    };
    let review = leader.review_removal(seconds(now), at(90), absences);
    (review.offset.get(), review.is_held, review.given_up)
}

#[test]
fn the_removal_offset_waits_for_a_lagging_cleaner_in_the_isr_without_a_limit() {
    let mut leader = leader(&[ME, TWO, THREE], 100, 100, 2);
    report(&mut leader, seconds(0), TWO, cleaned(95));
    assert_eq!(review(&mut leader, 1, 0), (0, false, vec![]));
    report(&mut leader, seconds(1), THREE, cleaned(40));
    assert_eq!(review(&mut leader, 1000, 0), (40, false, vec![]));
    report(&mut leader, seconds(1000), THREE, cleaned(95));
    assert_eq!(review(&mut leader, 1001, 0), (90, false, vec![]));
}

#[test]
fn an_absent_replica_holds_the_removal_offset_for_the_limit_also_across_leader_epochs() {
    let mut first = leader(&[ME, TWO], 100, 100, 2);
    report(&mut first, seconds(0), TWO, cleaned(95));
    let mut later = first.clone();
    assert_eq!(review(&mut first, 60, 0), (0, true, vec![]));
    assert_eq!(review(&mut first, 61, 0), (90, false, vec![THREE]));
    assert_eq!(review(&mut first, 62, 0), (90, false, vec![]));
    assert_eq!(review(&mut later, 1, 61), (90, false, vec![THREE]));
}

#[test]
fn a_replica_in_the_elr_and_one_whose_log_grows_are_not_absent() {
    let mut eligible = leader(&[ME, TWO], 100, 100, 3);
    let mut catching_up = eligible.clone();
    let mut registration = registration(1, &[ME, TWO]);
    registration.elr.push(THREE);
    let _ = eligible.on_registration(seconds(0), &registration, &all);
    report(&mut eligible, seconds(0), TWO, cleaned(95));
    assert_eq!(review(&mut eligible, 1000, 1000), (0, true, vec![]));

    report(&mut catching_up, seconds(0), TWO, cleaned(95));
    for (now, end, given_up) in [(50, 1, vec![]), (100, 2, vec![]), (150, 2, vec![THREE])] {
        let _ = catching_up.on_fetch(seconds(now), &fetch(THREE, end), at(0), &all);
        assert_eq!(review(&mut catching_up, now + 20, 0).2, given_up);
    }
}

#[test]
fn a_stale_replica_joins_the_isr_only_after_its_rebuild() {
    let mut leader = leader(&[ME], 100, 100, 1);
    leader.set_removal_offset(at(50));
    let own = crate::Compacted {
        cleaned: at(90),
        removal: at(50),
    };
    let rebuilding = CleanupReport {
        is_rebuilding: true,
        ..cleaned(50)
    };
    for (cleanup, isr, is_stale) in [
        (cleaned(49), vec![], true),
        (rebuilding, vec![], false),
        (cleaned(50), vec![1, 2], false),
    ] {
        assert_eq!(report(&mut leader, seconds(1), TWO, cleanup), isr);
        assert_eq!(leader.cleanup_notice(TWO, own).unwrap().is_stale, is_stale);
    }
}

#[test]
fn a_member_of_the_elr_that_has_lost_its_removal_offset_joins_the_isr() {
    let mut leader = leader(&[ME], 100, 100, 2);
    let mut registration = registration(1, &[ME]);
    registration.elr.push(TWO);
    let _ = leader.on_registration(seconds(0), &registration, &all);
    leader.set_removal_offset(at(50));
    assert_eq!(report(&mut leader, seconds(1), TWO, cleaned(0)), vec![1, 2]);
}

#[test]
fn a_leader_yields_to_a_follower_with_committed_records_unless_it_has_committed_others() {
    let longer = |high_watermark| LongerLog {
        node: THREE,
        broker_epoch: BROKER_EPOCH,
        diverges_at: at(7),
        high_watermark: at(high_watermark),
    };
    let mut short = leader(&[ME], 0, 7, 1);
    let mut continued = short.clone();
    assert_eq!(short.yield_to(seconds(1), &longer(7), false, &all), None);

    // While the follower is still fenced, the leader suspends appends and proposes nothing.
    assert_eq!(
        short.yield_to(seconds(1), &longer(9), true, &|_| None),
        Some(LeaderEffects::default())
    );
    assert!(short.check_append(Acks::Leader).is_err());
    assert_eq!(short.next_check(), Some(seconds(2)));
    let _ = short.check(seconds(2), &all);
    assert!(short.check_append(Acks::Leader).is_ok());
    assert_eq!(
        members(&short.yield_to(seconds(3), &longer(9), true, &all).unwrap()),
        [3]
    );

    assert_eq!(append(&mut continued, seconds(1), 8), Some(at(8)));
    assert_eq!(
        continued.yield_to(seconds(1), &longer(9), false, &all),
        None
    );
}
