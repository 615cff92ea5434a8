//! Which transactional ids are evicted before they expire.

use chronik_coordinator::transaction::TransactionState;
use chronik_types::{Principal, TransactionResult, TransactionVersion};

use super::*;

const MINUTE: Duration = Duration::from_secs(60);
/// The memory that an id of two characters counts against the budget.
const ID_BYTES: usize = 322;

impl Coordinator {
    /// Initializes these ids for a user, a minute apart.
    fn init_as(&mut self, user: &str, ids: &[&str]) {
        self.owner = Owner::of(&Principal::user(user));
        for id in ids {
            assert!(matches!(self.call(id, init(None)), Reply::Producer(_)));
            self.advance(MINUTE);
        }
    }

    /// Evicts up to `count` ids, and returns how many were evicted.
    fn evict(&mut self, count: usize) -> usize {
        let plan = self.shard.holdings(self.now.wall).plan(count * ID_BYTES);
        self.submit(Request::Evict(plan));
        match self.others.pop().unwrap().reply {
            Reply::Evicted(count) => count,
            other => panic!("{other:?}"),
        }
    }

    fn kept(&self, ids: &[&'static str]) -> Vec<&'static str> {
        let kept = ids.iter().filter(|id| self.shard.get(id).is_some());
        kept.copied().collect()
    }
}

#[test]
fn the_longest_idle_ids_of_the_largest_owner_are_evicted_first_also_after_a_failover() {
    let mut coordinator = Coordinator::new(settings(0));
    let ids = ["a1", "b4", "b3", "b2", "b1"];
    coordinator.init_as("small", &ids[..1]);
    coordinator.init_as("large", &ids[1..]);
    coordinator.advance(MINUTE * 60);
    coordinator.fail_over();
    assert_eq!(coordinator.evict(2), 2);
    coordinator.fail_over();
    assert_eq!(coordinator.kept(&ids), ["a1", "b2", "b1"]);
}

#[test]
fn a_large_holder_of_recent_ids_does_not_push_out_a_small_one() {
    let mut coordinator = Coordinator::new(settings(0));
    coordinator.init_as("small", &["a1"]);
    coordinator.init_as("middle", &["b1", "b2", "b3"]);
    coordinator.advance(MINUTE * 60);
    coordinator.init_as("large", &["c1", "c2", "c3", "c4"]);
    assert_eq!(coordinator.evict(8), 2);
    assert_eq!(coordinator.kept(&["a1", "b1", "b2", "b3"]), ["a1", "b3"]);
}

#[test]
fn an_id_can_be_committed_again_for_an_hour_or_the_maximum_timeout_after_its_last_use() {
    for (timeout_max, minutes) in [(MINUTE * 15, 60), (MINUTE * 120, 120)] {
        for version in [TransactionVersion::V1, TransactionVersion::V2] {
            let mut coordinator = Coordinator::new(Settings {
                timeout_max,
                ..settings(0)
            });
            let producer = producer(1, 0);
            let result = TransactionResult::Commit;
            let add = Operation::Add {
                producer,
                partitions: vec![partition(0)],
                version,
            };
            let end = Operation::End {
                producer,
                result,
                version,
            };
            for operation in [init(None), add, end.clone()] {
                coordinator.call(ID, operation);
            }
            coordinator.advance(MINUTE * 180);
            assert_eq!(coordinator.evict(1), 0, "its markers are not written");
            coordinator.write_markers();
            for _ in 0..2 {
                coordinator.advance(MINUTE * minutes);
                assert_eq!(coordinator.evict(1), 0);
                let reply = coordinator.call(ID, end.clone());
                assert!(matches!(reply, Reply::Producer(_)), "{reply:?}");
            }
            coordinator.advance(MINUTE * (minutes + 1));
            assert_eq!(coordinator.evict(1), 1);
        }
    }
}

#[test]
fn an_id_that_is_used_after_the_plan_was_made_stays() {
    let mut coordinator = Coordinator::new(settings(0));
    coordinator.init_as("user", &["a1", "a2"]);
    coordinator.advance(MINUTE * 61);
    let plan = coordinator
        .shard
        .holdings(coordinator.now.wall)
        .plan(usize::MAX);
    coordinator.init_as("user", &["a1"]);
    coordinator.submit(Request::Evict(plan));
    assert_eq!(coordinator.kept(&["a1", "a2"]), ["a1"]);
}

#[test]
fn no_id_expires_until_the_wall_clock_is_trusted_again() {
    let mut coordinator = Coordinator::new(settings(0));
    coordinator.init_as("user", &["a1"]);
    coordinator.now.is_expiry_suspended = true;
    coordinator.advance(coordinator.settings.id_expiration * 2);
    assert_eq!(coordinator.kept(&["a1"]), ["a1"]);
    coordinator.now.is_expiry_suspended = false;
    coordinator.advance(coordinator.settings.id_expiration_check_interval);
    assert_eq!(coordinator.kept(&["a1"]), [""; 0]);
}

#[test]
fn after_a_long_shutdown_no_id_expires_for_a_whole_check_interval() {
    let mut coordinator = Coordinator::new(settings(0));
    coordinator.init_as("user", &["a1"]);
    coordinator.now.wall = Timestamp::from_millis(30 * 86_400_000);
    coordinator.now.serving_since = Some(coordinator.now.instant);
    coordinator.fail_over();
    let second = Duration::from_secs(1);
    coordinator.advance(coordinator.settings.id_expiration_check_interval - second);
    assert_eq!(coordinator.kept(&["a1"]), ["a1"]);
    coordinator.advance(second);
    assert_eq!(coordinator.kept(&["a1"]), [""; 0]);
}

#[test]
fn a_new_coordinator_whose_clock_is_not_trusted_gives_an_open_transaction_its_whole_timeout() {
    let mut coordinator = Coordinator::new(settings(0));
    let add = Operation::Add {
        producer: producer(1, 0),
        partitions: vec![partition(0)],
        version: TransactionVersion::V2,
    };
    for operation in [init(None), add] {
        coordinator.call(ID, operation);
    }
    coordinator.now.wall = Timestamp::from_millis(30 * 86_400_000);
    coordinator.now.is_expiry_suspended = true;
    coordinator.fail_over();
    let timeout = coordinator.metadata().unwrap().timeout;
    for is_ongoing in [true, false] {
        coordinator.advance(timeout / 2);
        let state = coordinator.metadata().unwrap().state;
        assert_eq!(state == TransactionState::Ongoing, is_ongoing);
    }
}
