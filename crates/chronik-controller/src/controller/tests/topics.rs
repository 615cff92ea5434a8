//! Tests of creating and deleting topics, and of adding partitions.

use super::*;

#[test]
fn topics_are_created_and_refused_as_in_kafka() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    let config = |name: &str, value: Option<&str>| CreatableTopic {
        configs: vec![(name.to_owned(), value.map(str::to_owned))],
        ..topic("configured", 1, 1)
    };
    let assigned = |name: &str, replicas: &[i32]| CreatableTopic {
        assignments: vec![(
            PartitionId::new(0),
            replicas.iter().copied().map(node).collect(),
        )],
        ..topic(name, -1, -1)
    };
    let mut out = world.create(vec![
        topic("a", 3, 2),
        topic("defaults", -1, -1),
        topic("a.b", 1, 1),
        topic("a_b", 1, 1),
        topic("bad name", 1, 1),
        topic("__cluster_metadata", 1, 1),
        topic("zero", 0, 1),
        topic("rf0", 1, 0),
        topic("rf4", 1, 4),
        topic("twice", 1, 1),
        topic("twice", 2, 1),
        assigned("manual", &[3, 1]),
        assigned("unknown", &[7]),
        assigned("again", &[1, 1]),
    ]);
    out.push('\n');
    out += &world.create(vec![topic("a", 1, 1), config("segment.bytes", Some("1"))]);
    out.push('\n');
    out += &world.create(vec![config("nonsense", Some("1"))]);
    out.push('\n');
    out += &world.create(vec![config("retention.ms", None)]);
    out.push('\n');
    out += &world.create(vec![topic("huge", 10_001, 1)]);
    check(
        &out,
        expect![[r#"
            a: 3 x 2
            defaults: 1 x 3
            a.b: 1 x 1
            a_b: INVALID_TOPIC_EXCEPTION: Topic 'a_b' collides with existing topic: a.b
            bad name: INVALID_TOPIC_EXCEPTION: Topic name is invalid: 'bad name' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'
            __cluster_metadata: INVALID_REQUEST: Creation of internal topic __cluster_metadata is prohibited.
            zero: INVALID_PARTITIONS: Number of partitions was set to an invalid non-positive value.
            rf0: INVALID_REPLICATION_FACTOR: Replication factor must be larger than 0, or -1 to use the default value.
            rf4: INVALID_REPLICATION_FACTOR: Unable to replicate the partition 4 time(s): The target replication factor of 4 cannot be reached because only 3 broker(s) are registered.
            twice: INVALID_REQUEST: Duplicate topic name.
            manual: 1 x 2
            unknown: INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes broker 7, but no such broker is registered.
            again: INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes the broker 1 more than once.
            a: TOPIC_ALREADY_EXISTS: Topic 'a' already exists.
            configured: INVALID_CONFIG: Invalid value 1 for configuration segment.bytes: Value must be at least 1048576
            configured: INVALID_CONFIG: Unknown topic config name: nonsense
            configured: INVALID_CONFIG: Null value not supported for topic configs: retention.ms
            huge: POLICY_VIOLATION: Excessively large number of partitions per request."#]],
    );
    check(
        &world.partitions("manual"),
        expect![[r#"
            0: leader 3 isr [3,1] elr [] of [3,1] epochs 0/0
        "#]],
    );
}

#[test]
fn validate_only_leaves_no_trace() {
    let mut world = World::with_brokers(&[1]);
    let before = world.image.clone();
    let response = world.submit(ControllerRequest::CreateTopics(CreateTopics {
        topics: vec![topic("a", 1, 1)],
        validate_only: true,
    }));
    assert!(matches!(response, ControllerResponse::CreateTopics(r) if r[0].1.is_ok()));
    assert_eq!(world.image, before);
}

#[test]
fn topics_are_deleted_by_name_or_id_and_their_configs_go_with_them() {
    let mut world = World::with_brokers(&[1]);
    world.create(vec![
        CreatableTopic {
            configs: vec![("retention.ms".to_owned(), Some("1000".to_owned()))],
            ..topic("a.x", 1, 1)
        },
        topic("b", 1, 1),
    ]);
    let by_id = TopicRef::Id(world.topic_id("b"));
    check(
        &world.delete(vec![
            TopicRef::Name("a.x".to_owned()),
            by_id,
            TopicRef::Name("none".to_owned()),
            TopicRef::Id(TopicId::new(uuid(200))),
        ]),
        expect![[r#"
            name: a.x
            id: b
            name: UNKNOWN_TOPIC_OR_PARTITION: This server does not host this topic-partition.
            id: UNKNOWN_TOPIC_ID: This server does not host this topic ID."#]],
    );
    assert_eq!(world.image.topic_count(), 0);
    assert_eq!(world.image.configured().count(), 0);
    // A name that collided with the deleted topic can now be used.
    check(
        &world.create(vec![topic("a_x", 1, 1)]),
        expect!["a_x: 1 x 1"],
    );
}

#[test]
fn topics_named_twice_are_not_deleted() {
    let mut world = World::with_brokers(&[1]);
    let names = ["a", "b", "c", "d"];
    world.create(names.iter().map(|name| topic(name, 1, 1)).collect());
    let name = |name: &str| TopicRef::Name(name.to_owned());
    let id = |name: &str| TopicRef::Id(world.topic_id(name));
    let topics = vec![
        name("a"),
        id("b"),
        id("c"),
        name("a"),
        id("b"),
        name("c"),
        name("none"),
        name("none"),
        name("d"),
    ];
    check(
        &world.delete(topics),
        expect![[r#"
            name: INVALID_REQUEST: Duplicate topic name.
            id: INVALID_REQUEST: Duplicate topic id.
            name: INVALID_REQUEST: The provided topic name maps to an ID that was already supplied.
            name: INVALID_REQUEST: Duplicate topic name.
            name: d"#]],
    );
    let left: Vec<&str> = world.image.topics().map(|t| t.name.as_str()).collect();
    assert_eq!(left, ["a", "b", "c"]);
}

#[test]
fn partitions_are_added_and_refused_as_in_kafka() {
    let mut world = World::with_brokers(&[1, 2]);
    world.create(vec![topic("a", 2, 2)]);
    let mut add = |name: &str, count: i32, assignments: Option<Vec<Vec<NodeId>>>| {
        let response = world.submit(ControllerRequest::CreatePartitions(CreatePartitions {
            topics: vec![CreatePartitionsTopic {
                name: name.to_owned(),
                count,
                assignments,
            }],
            validate_only: false,
        }));
        let ControllerResponse::CreatePartitions(results) = response else {
            panic!("a response of another kind")
        };
        lines(
            results
                .into_iter()
                .map(|(n, r)| (n, r.map(|()| "added".to_owned()))),
        )
    };
    let out = [
        add("none", 3, None),
        add("a", 2, None),
        add("a", 1, None),
        add("a", 3, Some(vec![vec![node(1)], vec![node(2)]])),
        add("a", 3, Some(vec![vec![node(1)]])),
        add("a", 3, Some(vec![vec![node(2), node(1)]])),
        add("a", 5, None),
        add("a", 20_000, None),
    ];
    check(
        &out.join("\n"),
        expect![[r#"
            none: UNKNOWN_TOPIC_OR_PARTITION
            a: INVALID_PARTITIONS: Topic already has 2 partition(s).
            a: INVALID_PARTITIONS: The topic a currently has 2 partition(s); 1 would not be an increase.
            a: INVALID_REPLICA_ASSIGNMENT: Attempted to add 1 additional partition(s), but only 2 assignment(s) were specified.
            a: INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes a partition with 1 replica(s), but this is not consistent with previous partitions, which have 2 replica(s).
            a: added
            a: added
            a: POLICY_VIOLATION: Excessively large number of partitions per request."#]],
    );
    assert_eq!(world.image.topic("a").expect("exists").partition_count(), 5);
}

#[test]
fn the_offsets_topic_uses_its_own_replication_factor_capped_at_the_known_brokers() {
    let created = |brokers: &[i32], default: Option<i16>, of_groups: i16| {
        let mut world = World::with_brokers(brokers);
        world.controller = Controller::new(ControllerSettings {
            default_replication_factor: default,
            offsets_replication_factor: of_groups,
            ..ControllerSettings::default()
        });
        // Node 2 is a voter, so it counts as a broker even before it registers.
        world.controller.set_voters([node(1), node(2)]);
        world.create(vec![
            topic("__consumer_offsets", 1, -1),
            topic("of-a-user", 1, -1),
        ])
    };
    let out = [
        created(&[1], Some(3), 3),
        created(&[1, 2, 3], Some(1), 3),
        created(&[1, 2, 3], None, 2),
    ];
    check(
        &out.join("\n"),
        expect![[r#"
            __consumer_offsets: 1 x 2
            of-a-user: INVALID_REPLICATION_FACTOR: Unable to replicate the partition 3 time(s): The target replication factor of 3 cannot be reached because only 2 broker(s) are registered.
            __consumer_offsets: 1 x 3
            of-a-user: 1 x 1
            __consumer_offsets: 1 x 2
            of-a-user: 1 x 3"#]],
    );
}
