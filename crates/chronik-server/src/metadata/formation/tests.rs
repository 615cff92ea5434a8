//! Tests of one voter's decisions, without running the other voters.

use chronik_io::fs::RealDisk;
use chronik_io::{Clock, Exit, Rng};
use chronik_raft::{NoTransport, RaftOptions};

use super::*;
use crate::peer::Secret;

fn member(id: i32) -> Member {
    Member {
        node_id: NodeId::new(id),
        directory_id: DirectoryId::new(Uuid::from_bytes([7; 16])),
    }
}

fn cluster(id: u8) -> ClusterId {
    ClusterId::new(Uuid::from_bytes([id; 16]))
}

/// A voter with an address at which nothing listens.
fn voter(id: i32) -> Voter {
    Voter {
        node_id: NodeId::new(id),
        address: "127.0.0.1:1".to_owned(),
    }
}

/// Returns node 2 with an empty directory. The listed voters are nodes 2, 3 and 4.
async fn formation(dir: &std::path::Path, with_majority: bool) -> Formation {
    let env = Env {
        disk: Arc::new(RealDisk::new()),
        clock: Clock::real(),
        rng: Rng::from_entropy(),
        exit: Exit::with(|code, reason| panic!("{code:?}: {reason}")),
        waits: chronik_io::Waits::default(),
    };
    let data_dir = DataDir::open(&env, dir, NodeId::new(2), false, &Default::default()).await;
    let data_dir = Arc::new(data_dir.unwrap());
    let me = Member {
        node_id: NodeId::new(2),
        directory_id: data_dir.directory_id,
    };
    let options = RaftOptions::new(env.clone(), dir.join("m"), me, Arc::new(NoTransport));
    let raft = RaftNode::start(options).await.unwrap();
    let rng = env.rng.clone();
    let clock = env.clock.clone();
    let peers = Peers::new(me, data_dir.cluster_id(), Secret::default(), rng, clock);
    let part = FormationSettings {
        voters: vec![voter(2), voter(3), voter(4)],
        join: Vec::new(),
        with_majority,
        address: String::new(),
        has_partitions: false,
        broker_epoch: watch::channel(None).1,
        duplicate_max: Duration::MAX,
    };
    Formation::new(env, data_dir, raft, Arc::new(peers), part)
}

/// An encoded Form request from `initiator` to node 2.
fn form(initiator: Member, cluster_id: ClusterId, two: &Formation) -> Vec<u8> {
    let form = Form {
        initiator,
        cluster_id,
        members: [initiator, two.raft.member()]
            .map(|member| (member, Address::default()))
            .into(),
    };
    form.encode()
}

fn introduction(member: Member, cluster_id: ClusterId, has_state: bool) -> Introduction {
    Introduction {
        member,
        cluster_id: Some(cluster_id),
        has_state,
        voters: Vec::new(),
    }
}

#[tokio::test]
async fn a_lower_voters_proposal_replaces_an_own_proposal_that_has_not_begun() {
    for has_begun in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let two = formation(dir.path(), false).await;
        let Ok(chosen) = two.choose().await else {
            panic!("an empty directory chooses");
        };
        if has_begun {
            assert!(two.begin(chosen).await.is_ok());
        }
        let of_higher = form(member(3), cluster(8), &two);
        assert!(two.handle_form(&of_higher).await.is_err());
        let of_lower = form(member(1), cluster(9), &two);
        let accepted = two.handle_form(&of_lower).await;
        assert_eq!(accepted.is_err(), has_begun, "{accepted:?}");
        if !has_begun {
            assert!(
                two.begin(chosen).await.is_err(),
                "the directory has accepted another cluster"
            );
        }
        two.raft.shutdown().await;
    }
}

#[tokio::test]
async fn an_existing_cluster_replaces_an_own_proposal_that_has_not_begun() {
    for has_begun in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let two = formation(dir.path(), true).await;
        let Ok(chosen) = two.choose().await else {
            panic!("an empty directory chooses");
        };
        if has_begun {
            assert!(two.begin(chosen).await.is_ok());
        }
        let formed = introduction(member(3), cluster(9), true);
        // No node is listening, so the join request fails.
        assert!(matches!(
            two.join_existing(&voter(3), &formed).await,
            Waiting::Refused(_)
        ));
        let expected = if has_begun { chosen } else { cluster(9) };
        let now = two.data_dir.membership().await;
        assert_eq!(now.cluster_id, Some(expected));
        two.raft.shutdown().await;
    }
}

#[tokio::test]
async fn an_acceptance_ends_once_its_initiator_is_in_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let two = formation(dir.path(), true).await;
    let accepted = two.handle_form(&form(member(1), cluster(9), &two)).await;
    assert!(accepted.is_ok(), "{accepted:?}");
    let of_other = form(member(0), cluster(8), &two);
    assert!(
        two.handle_form(&of_other).await.is_err(),
        "a voter accepts only one proposal"
    );

    let before = two.data_dir.membership().await;
    let one = voter(1);
    let responses = |cluster_id| [(&one, introduction(member(1), cluster_id, false))];
    two.drop_abandoned_proposal(before, &responses(cluster(9)))
        .await;
    assert_eq!(two.data_dir.membership().await, before);
    // A response from before this voter accepted the proposal is ignored.
    two.drop_abandoned_proposal(Membership::default(), &responses(cluster(8)))
        .await;
    assert_eq!(two.data_dir.membership().await, before);
    two.drop_abandoned_proposal(before, &responses(cluster(8)))
        .await;
    assert_eq!(two.data_dir.membership().await, Membership::default());
    let accepted = two.handle_form(&of_other).await;
    assert!(accepted.is_ok(), "{accepted:?}");
    two.raft.shutdown().await;
}

#[tokio::test]
async fn a_directory_of_another_cluster_cannot_join_and_the_error_has_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let two = formation(dir.path(), false).await;
    let accepted = two.handle_form(&form(member(1), cluster(8), &two)).await;
    assert!(accepted.is_ok(), "{accepted:?}");
    let before = two.data_dir.membership().await;
    let other = introduction(member(3), cluster(9), true);
    let Waiting::Refused(why) = two.join_existing(&voter(3), &other).await else {
        panic!("it belongs to another cluster");
    };
    let expected = format!(
        "this data directory belongs to cluster {}, proposed by {}; start that node too, or start with an empty data \
         directory",
        cluster(8),
        member(1)
    );
    assert_eq!(why, expected);
    assert_eq!(two.data_dir.membership().await, before);
    two.raft.shutdown().await;
}

#[tokio::test]
async fn a_majority_forms_a_cluster_only_if_configured_and_after_waiting() {
    for with_majority in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let two = formation(dir.path(), with_majority).await;
        assert!(two.are_enough(3, Duration::ZERO));
        assert!(!two.are_enough(2, Duration::ZERO));
        assert_eq!(two.are_enough(2, ABSENT_MAX), with_majority);
        assert!(!two.are_enough(1, ABSENT_MAX * 10));
        two.raft.shutdown().await;
    }
}

#[tokio::test]
async fn a_member_contacts_the_nodes_in_its_metadata_log_and_in_its_settings() {
    let dir = tempfile::tempdir().unwrap();
    let mut two = formation(dir.path(), false).await;
    let three = Voter {
        address: "127.0.0.1:3".to_owned(),
        ..voter(3)
    };
    let members = first_voters(&[voter(2), three.clone()], &[two.raft.member()]);
    assert!(two.raft.initialize(members).await.unwrap());
    let known = async {
        while two.raft.metrics().members.is_empty() {
            tokio::time::sleep(RETRY_MIN).await;
        }
    };
    let known = tokio::time::timeout(Duration::from_secs(60), known).await;
    assert!(known.is_ok(), "the log has members");

    let same = Voter {
        node_id: ANY_NODE,
        ..three.clone()
    };
    for (named, requested) in [
        (vec![], vec![three.clone()]),
        (vec![same, voter(4)], vec![three, voter(4)]),
    ] {
        two.others = named.into();
        assert_eq!(two.all_others(), requested);
    }
    two.raft.shutdown().await;
}

#[test]
fn an_absent_voter_is_an_initial_voter_with_the_zero_directory_id() {
    let first = first_voters(&[voter(1), voter(2)], &[member(2)]);
    let absent = Member {
        node_id: NodeId::new(1),
        directory_id: DirectoryId::new(Uuid::ZERO),
    };
    assert!(first.into_keys().eq([absent, member(2)]));
}

#[tokio::test]
async fn a_waiting_majority_explains_whether_and_when_it_forms_the_cluster() {
    for (with_majority, expected) in [
        (true, "and form the cluster without them after 3 s"),
        (false, "start the others with --form-with-majority"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let two = formation(dir.path(), with_majority).await;
        let why = two.explain(Waiting::For(vec![voter(4)]));
        assert!(why.contains(expected), "{why}");
        let why = two.explain(Waiting::For(vec![voter(3), voter(4)]));
        assert!(!why.contains("majority"), "{why}");
    }
}
