//! A property test in which members lose responses, restart and time out, while the coordinator reloads and its appends
//! fail.

use chronik_coordinator::AppendFailed;
use chronik_types::ErrorCode;
use proptest::prelude::*;

use super::*;
use crate::bench::cases;

const MEMBERS: usize = 5;
/// The members below this index are static.
const STATIC: usize = 2;

#[derive(Clone, Debug)]
enum Action {
    Beat {
        member: usize,
        is_lost: bool,
        fails: bool,
    },
    /// The member acts on the last assignment that it received.
    Adopt(usize),
    /// The member stops and restarts in the given process. If `is_silent` is set, a dynamic member stops without
    /// leaving the group.
    Restart {
        member: usize,
        process: usize,
        is_silent: bool,
    },
    Pass(u64),
    Reload,
    Configure {
        partitions: usize,
        standbys: usize,
    },
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        24 => (0..MEMBERS, prop::bool::weighted(0.2), prop::bool::weighted(0.05))
            .prop_map(|(member, is_lost, fails)| Action::Beat { member, is_lost, fails }),
        8 => (0..MEMBERS).prop_map(Action::Adopt),
        2 => (0..MEMBERS, 0..3_usize, any::<bool>())
            .prop_map(|(member, process, is_silent)| Action::Restart { member, process, is_silent }),
        5 => prop_oneof![6 => Just(1), 1 => 10..50_u64].prop_map(Action::Pass),
        1 => Just(Action::Reload),
        1 => (1..5_usize, 0..3_usize).prop_map(|(partitions, standbys)| Action::Configure { partitions, standbys }),
    ]
}

#[derive(Default, Debug)]
struct Member {
    id: String,
    process: usize,
    epoch: i32,
    owned: Tasks,
    /// The last assignment received. The member owns new tasks at once, and keeps revoked tasks until
    /// [`Action::Adopt`].
    assigned: Tasks,
}

struct World {
    bench: Bench,
    members: Vec<Member>,
    partitions: usize,
    standbys: usize,
}

impl World {
    fn new() -> Self {
        let members = (0..MEMBERS).map(|at| Member {
            id: at.to_string(),
            process: at % 3,
            ..Member::default()
        });
        let mut world = Self {
            bench: Bench::new(),
            members: members.collect(),
            partitions: 0,
            standbys: 0,
        };
        world.apply(&Action::Configure {
            partitions: 3,
            standbys: 1,
        });
        world
    }

    fn beat(&mut self, at: usize, is_lost: bool) {
        let member = &mut self.members[at];
        let mut request = match member.epoch {
            0 => join_with(&member.id, vec![stateful(), reading("1", &["x"])]),
            epoch => owning(&member.id, epoch, &member.owned),
        };
        request.process_id = Some(member.process.to_string().into());
        request.instance_id = (at < STATIC).then(|| at.to_string().into());
        let (response, _) = send(&mut self.bench, request);
        match error(response.error_code) {
            ErrorCode::FencedMemberEpoch => panic!("{member:?} is fenced: {response:?}"),
            ErrorCode::None if !is_lost => {
                member.epoch = response.member_epoch;
                if let Some(tasks) = assigned(&response) {
                    for (id, partition, is_active) in tasks.clone() {
                        // A standby becomes active at once, but an active task becomes a standby only with
                        // `Action::Adopt`.
                        if !member.owned.contains(&(id.clone(), partition, true)) {
                            member.owned.remove(&(id.clone(), partition, false));
                            member.owned.insert((id, partition, is_active));
                        }
                    }
                    member.assigned = tasks;
                }
            }
            _ => {}
        }
    }

    fn apply(&mut self, action: &Action) {
        match *action {
            Action::Beat {
                member,
                is_lost,
                fails,
            } => {
                self.bench.fail = fails.then_some(AppendFailed::TooLarge);
                self.beat(member, is_lost);
                self.bench.fail = None;
            }
            Action::Adopt(at) => self.members[at].owned = self.members[at].assigned.clone(),
            Action::Restart {
                member: at,
                process,
                is_silent,
            } => {
                let id = self.members[at].id.clone();
                if at < STATIC {
                    let instance_id = Some(at.to_string().into());
                    send(
                        &mut self.bench,
                        Beat {
                            instance_id,
                            ..beat(&id, -2)
                        },
                    );
                } else if !is_silent {
                    send(&mut self.bench, beat(&id, -1));
                }
                self.members[at] = Member {
                    id: id + "'",
                    process,
                    ..Member::default()
                };
            }
            Action::Pass(time) => {
                self.bench.pass(seconds(time));
                // A member that the coordinator has removed stops its tasks.
                let known = describe(&mut self.bench).members;
                for member in &mut self.members {
                    if known
                        .iter()
                        .all(|described| *described.member_id != *member.id)
                    {
                        (member.epoch, member.owned, member.assigned) = Default::default();
                    }
                }
            }
            Action::Reload => {
                let before = describe(&mut self.bench);
                self.bench.restart_compacted();
                assert_eq!(describe(&mut self.bench), before);
            }
            Action::Configure {
                partitions,
                standbys,
            } => {
                self.partitions = partitions;
                self.standbys = standbys;
                let topics = [("orders", partitions), ("store", partitions), ("x", 2)];
                let config = StreamsConfig {
                    standby_replicas: standbys,
                    ..StreamsConfig::default()
                };
                set_topics(&mut self.bench, &topics, config);
            }
        }
        let mut active = BTreeSet::new();
        let mut local = BTreeSet::new();
        for member in &self.members {
            for (id, partition, is_active) in &member.owned {
                let is_single = (!is_active || active.insert((id, partition)))
                    && local.insert((id, partition, member.process));
                assert!(
                    is_single,
                    "{id}_{partition} is held twice: {:?}",
                    self.members
                );
            }
        }
    }

    fn settle(&mut self) {
        // Members that stopped silently time out in the first two rounds.
        for time in [30, 30, 1, 1, 1, 1] {
            for member in 0..MEMBERS {
                for _ in 0..2 {
                    self.apply(&Action::Beat {
                        member,
                        is_lost: false,
                        fails: false,
                    });
                    self.apply(&Action::Adopt(member));
                }
            }
            self.apply(&Action::Pass(time));
        }
        assert_eq!(self.bench.state(), "Stable");
        let count = |holder: &Member, is_active| {
            holder
                .owned
                .iter()
                .filter(|task| task.2 == is_active)
                .count()
        };
        let total = |is_active| {
            self.members
                .iter()
                .map(|member| count(member, is_active))
                .sum::<usize>()
        };
        let processes: BTreeSet<_> = self.members.iter().map(|member| member.process).collect();
        let tasks = self.partitions + 2;
        assert_eq!(total(true), tasks);
        assert_eq!(
            total(false),
            self.partitions * self.standbys.min(processes.len() - 1)
        );
        let even = tasks / MEMBERS..=tasks.div_ceil(MEMBERS);
        assert!(
            self.members
                .iter()
                .all(|member| even.contains(&count(member, true)))
        );
    }
}

proptest! {
    #![proptest_config(cases(25))]

    #[test]
    fn a_task_is_never_active_twice_or_twice_in_a_process_and_a_stable_group_owns_all(
        actions in prop::collection::vec(action(), 0..200),
    ) {
        let mut world = World::new();
        for action in &actions {
            world.apply(action);
        }
        world.settle();
    }
}
