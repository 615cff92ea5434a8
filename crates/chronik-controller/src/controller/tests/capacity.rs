//! Brokers with many partitions: the limit per broker, and changes that exceed one entry.

use super::*;

#[test]
fn no_request_takes_a_broker_beyond_its_limit_and_deleting_makes_room() {
    let mut world = World::with_brokers(&[1, 2]);
    world.controller = Controller::new(ControllerSettings {
        partitions_per_node_max: 10,
        ..ControllerSettings::default()
    });
    let mut out = world.create(vec![topic("a", 6, 2), topic("b", 5, 2), topic("c", 3, 2)]);
    out.push('\n');
    let grow = |name: &str, count| CreatePartitionsTopic {
        name: name.to_owned(),
        count,
        assignments: None,
    };
    let grown = world.submit(ControllerRequest::CreatePartitions(CreatePartitions {
        topics: vec![grow("a", 7), grow("c", 4)],
        validate_only: false,
    }));
    let ControllerResponse::CreatePartitions(grown) = grown else {
        panic!("a response of another kind")
    };
    let grown = grown.into_iter();
    out += &lines(grown.map(|(name, result)| (name, result.map(|()| "grown".to_owned()))));
    out.push('\n');
    world.register(3, DirectoryState::Clean);
    world.status(3, WantedStatus::Unfenced);
    world.manual("d", &[3]);
    out += &world.reassign("d", Some(&[2]));
    out += &world.create(vec![topic("__consumer_offsets", 3, 3)]);
    out.push('\n');
    world.delete(vec![TopicRef::Name("a".to_owned())]);
    out += &world.reassign("d", Some(&[2]));
    expect![[r#"
        a: 6 x 2
        b: POLICY_VIOLATION: Broker 1 would have 11 partition replicas, above the limit of 10 (chronik.partitions.per.node.max).
        c: 3 x 2
        a: grown
        c: POLICY_VIOLATION: Broker 1 would have 11 partition replicas, above the limit of 10 (chronik.partitions.per.node.max).
        POLICY_VIOLATION: Broker 2 would have 11 partition replicas, above the limit of 10 (chronik.partitions.per.node.max).
        __consumer_offsets: 3 x 3
        0: leader 3 isr [3] elr [] of [2,3] epochs 0/1
        +[2] -[3]
    "#]].assert_eq(&out);
    let counts = [1, 2, 3].map(|id| world.image.replica_count(node(id)));
    assert_eq!(counts, [6, 7, 4]);
    assert_eq!(
        MetadataImage::decode(&world.image.encode()),
        Ok(world.image)
    );
}

#[test]
fn a_change_of_a_broker_that_exceeds_one_entry_ends_as_if_it_had_fitted() {
    let steps: [fn(&mut World) -> ControllerResponse; 8] = [
        |world| world.status(1, WantedStatus::DiskFull),
        |world| world.status(1, WantedStatus::Fenced),
        |world| world.status(1, WantedStatus::Unfenced),
        |world| world.register(1, DirectoryState::Lost),
        |world| world.status(1, WantedStatus::Unfenced),
        |world| world.status(2, WantedStatus::ShuttingDown),
        |world| world.register(1, DirectoryState::Intact),
        |world| world.submit(ControllerRequest::RemoveBroker { node: node(3) }),
    ];
    let [mut whole, mut split] = [(); 2].map(|()| {
        let mut world = World::with_brokers(&[1, 2, 3]);
        world.create(vec![topic("single", 60, 1), topic("triple", 60, 3)]);
        world
    });
    split.entry_bytes_max = 600;
    for (number, step) in steps.into_iter().enumerate() {
        let entries = split.log.len();
        step(&mut whole);
        step(&mut split);
        assert!(split.log.len() > entries + 1, "step {number} was not split");
        assert_eq!(split.image.topics, whole.image.topics, "step {number}");
        for id in [1, 2, 3].map(node) {
            assert_eq!(split.image.is_active(id), whole.image.is_active(id));
        }
    }
    // I5 (every ISR member is active) also holds after each single entry of a split change.
    let mut image = MetadataImage::default();
    for (index, entry) in (0..).zip(&split.log) {
        image.apply(LogIndex::new(index), entry);
        for (_, state) in image.topics().flat_map(|topic| topic.partitions()) {
            assert!(state.isr.iter().all(|member| image.is_active(*member)));
        }
    }
}
