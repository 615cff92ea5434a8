//! Calls every API without rights, with each single right, and with all rights except one that is denied.
//!
//! With `CHRONIK_TEST_KAFKA=127.0.0.1:PORT`, the table of required rights in `rows.rs` is checked against a fresh
//! Apache Kafka broker instead of Chronik. Start that broker with the settings of `with_authorizer`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use chronik_protocol::ApiKey;

use super::rows::{self, Fixture, Outcome, Row};
use super::*;

/// The client's ACLs.
#[derive(Debug)]
struct Grants {
    allowed: Vec<Right>,
    denied: Option<Right>,
}

impl Grants {
    fn all() -> Vec<Self> {
        use AclOperation::{Delete, Describe, Read};
        use ResourceType::{Cluster, Group, Topic, TransactionalId};
        let kinds = [Topic, Group, Cluster, TransactionalId];
        let of_kind = |kind: ResourceType| kind.operations().iter().map(move |op| (kind, *op));
        let rights = || kinds.into_iter().flat_map(of_kind);
        let everything = kinds.map(|kind| (kind, AclOperation::All));
        let pairs = [(Read, Read), (Describe, Describe), (Delete, Read)];
        let pairs = pairs.map(|(group, topic)| vec![(Group, group), (Topic, topic)]);
        let singles = rights().map(|right| vec![right]);
        let allowed = [Vec::new()].into_iter().chain(singles).chain(pairs);
        let allowed = allowed.map(|allowed| Self {
            allowed,
            denied: None,
        });
        let denied = rights().map(|right| Self {
            allowed: everything.to_vec(),
            denied: Some(right),
        });
        allowed.chain(denied).collect()
    }

    fn has(&self, right: Right) -> bool {
        use AclOperation::*;
        let implying: &[AclOperation] = match right.1 {
            Describe => &[All, Read, Write, Delete, Alter],
            DescribeConfigs => &[All, AlterConfigs],
            _ => &[All],
        };
        let grants =
            |(kind, op): &Right| *kind == right.0 && (*op == right.1 || implying.contains(op));
        self.denied != Some(right) && self.allowed.iter().any(grants)
    }

    fn expected(&self, row: &Row) -> Outcome {
        let mut checks = row.checks.iter();
        let failed = checks.find(|(any_of, _)| !any_of.iter().any(|right| self.has(*right)));
        failed.map_or(Outcome::Allowed, |(_, outcome)| *outcome)
    }

    /// Kafka's bit field of authorized operations.
    fn bits(&self, kind: ResourceType) -> i32 {
        let allowed = kind.operations().iter().filter(|op| self.has((kind, **op)));
        allowed.map(|op| 1 << op.code()).sum()
    }
}

/// Polls until a condition holds.
pub(super) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + READ_MAX;
    while !holds().await {
        assert!(Instant::now() < deadline, "the condition never held");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn every_api_needs_exactly_the_rights_that_it_needs_in_kafka() {
    let dir = data_dir();
    let kafka = std::env::var("CHRONIK_TEST_KAFKA").ok();
    let mut launcher = Launcher::new(BINARY, dir.path());
    let node = kafka
        .is_none()
        .then(|| with_authorizer(&mut launcher).start().unwrap());
    let address = kafka
        .or_else(|| Some(node.as_ref()?.kafka.clone()))
        .unwrap();
    let mut admin = Admin::take_over(&address).await;
    let mut fixture = prepare(&mut admin).await;

    let advertised = admin.succeed(&m::ApiVersionsRequest::default(), 0).await;
    let keys = advertised.api_keys.iter().map(|api| api.api_key);
    let own = ApiKey::ALL
        .iter()
        .filter(|key| key.is_extension() && node.is_some());
    let served: BTreeSet<i16> = keys.chain(own.map(|key| key.code())).collect();
    let covered: BTreeSet<i16> = rows::all(&fixture)
        .iter()
        .map(|row| row.key.code())
        .collect();
    let missing: Vec<_> = served.difference(&covered).collect();
    assert!(
        node.is_none() || missing.is_empty(),
        "APIs without a row: {missing:?}"
    );

    let mut wrong = Vec::new();
    for grants in Grants::all() {
        fixture.round += 1;
        admin
            .0
            .call(&rows::create_topic(rows::DOOMED, false), 7)
            .await;
        admin.grant(&grants.allowed, grants.denied.as_slice()).await;
        if node.is_none() {
            // A Kafka broker applies an ACL change only after the controller has responded. So create a marker topic
            // and wait until the broker knows that topic. The broker has then applied the earlier ACL change too.
            let marker = format!("marker-{}", fixture.round);
            admin.create_topic(&marker).await;
            let describe = rows::describe_topic(&marker);
            until(async || !errors(&admin.0.call(&describe, 0).await).contains(&3)).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let mut client = Socket::connect(CLIENT, &address).await.unwrap();
        for row in rows::all(&fixture) {
            if !served.contains(&row.key.code()) {
                continue;
            }
            client.stream.write_all(&row.request).await.unwrap();
            let response = client.receive().await;
            let actual =
                (row.outcome)(&response.unwrap_or_else(|error| panic!("{}: {error}", row.name)));
            let expected = grants.expected(&row);
            if actual != expected {
                wrong.push(format!(
                    "{}: {actual:?}, not {expected:?}, with {grants:?}",
                    row.name
                ));
            }
            if matches!(row.key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
                client = Socket::connect(CLIENT, &address).await.unwrap();
            }
        }
        check_authorized_operations(&mut client, &grants).await;
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Creates two topics, a transactional id, and a group that has a committed offset for the first topic.
async fn prepare(admin: &mut Admin) -> Fixture {
    let topic_id = admin.create_topic(TOPIC).await;
    admin.create_topic(rows::UNREAD).await;
    let fixture = Fixture { topic_id, round: 0 };
    let commit = rows::offset_commit(&fixture, 9);
    until(async || {
        admin.0.call(&rows::find_coordinator(), 4).await;
        errors(&admin.0.call(&commit, 9).await).is_empty()
    })
    .await;
    init_transactions(admin, rows::TRANSACTIONAL_ID).await;
    fixture
}

/// Initializes a transactional id; returns its producer id and epoch.
pub(super) async fn init_transactions(admin: &mut Admin, id: &str) -> (i64, i16) {
    let find = m::FindCoordinatorRequest {
        key: id.into(),
        key_type: 1,
        ..Default::default()
    };
    let init = m::InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let mut response = m::InitProducerIdResponse::default();
    until(async || {
        admin.0.call(&find, 3).await;
        response = admin.0.call(&init, 4).await;
        response.error_code == 0
    })
    .await;
    (response.producer_id, response.producer_epoch)
}

async fn check_authorized_operations(client: &mut Socket, grants: &Grants) {
    let expected = |kind, hidden| {
        if grants.has((kind, AclOperation::Describe)) {
            grants.bits(kind)
        } else {
            hidden
        }
    };
    let mut metadata = rows::metadata(Some(TOPIC));
    metadata.include_topic_authorized_operations = true;
    metadata.include_cluster_authorized_operations = true;
    let metadata = client.call(&metadata, 10).await;
    let partitions = client.call(&rows::describe_topic(TOPIC), 0).await;
    let cluster = m::DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let groups = m::DescribeGroupsRequest {
        groups: vec![rows::GROUP.into()],
        include_authorized_operations: true,
        ..Default::default()
    };
    let actual = [
        metadata.topics[0].topic_authorized_operations,
        partitions.topics[0].topic_authorized_operations,
        metadata.cluster_authorized_operations,
        client.call(&cluster, 1).await.cluster_authorized_operations,
        client.call(&groups, 5).await.groups[0].authorized_operations,
    ];
    let topic = expected(ResourceType::Topic, i32::MIN);
    let cluster = expected(ResourceType::Cluster, 0);
    let group = expected(ResourceType::Group, i32::MIN);
    assert_eq!(
        actual,
        [topic, topic, cluster, cluster, group],
        "{grants:?}"
    );
}
