//! Topics in the trash beside restarts and drains.

use super::*;
use crate::Operation;
use crate::trash::AlterTrash;

#[test]
fn a_deleted_topic_prevents_no_restart_and_no_drain_and_can_be_undone_after_them() {
    let mut world = World::of_nodes(3);
    world.create(vec![topic("solo", 3, 1), topic("wide", 1, 3)]);
    let voters = (1..=3).map(node).collect();
    let blockers = |world: &World| {
        world
            .image
            .restart_blockers(node(3), &voters, &|_| true)
            .len()
    };
    assert_eq!(blockers(&world), 1);
    assert!(world.refusal(Operation::Drain(node(3))).contains("wide"));

    let wide = world.image.topic("wide").unwrap().id;
    world.submit(ControllerRequest::DeleteTopics(DeleteTopics {
        topics: ["solo", "wide"]
            .map(|name| TopicRef::Name(name.to_owned()))
            .into(),
        author: Some(crate::trash::tests::author()),
    }));
    assert_eq!(blockers(&world), 0);
    world.accept(Operation::Drain(node(3)));
    world.settle();
    assert_eq!(world.image.replica_count(node(3)), 0);

    world.submit(ControllerRequest::AlterTrash(AlterTrash::Undo(
        wide.get(),
        false,
    )));
    assert_eq!(world.image.topic("wide").map(|topic| topic.id), Some(wide));
    assert_eq!(world.replica_sets("wide"), [[1, 2]]);
}
