//! The protections that a cluster requires of its nodes, and the requests to disconnect a user.

use super::*;
use crate::disconnects::{self, Disconnects};
use crate::protections::Protections;
use crate::registry_topic::metadata_log;

fn alter(world: &mut World, alteration: ConfigAlteration) {
    let request = IncrementalAlterConfigs {
        author: None,
        resources: vec![alteration],
        validate_only: false,
    };
    world.submit(ControllerRequest::IncrementalAlterConfigs(request));
}

/// Reports a node's protections, and returns the cluster's as they are stored.
fn report(world: &mut World, id: i32, names: &str) -> String {
    alter(
        world,
        Protections::parse(&format!("1;{names}")).report_of(node(id)),
    );
    let stored = world.image.config(&metadata_log(), "chronik.protections");
    stored.unwrap_or_default().to_owned()
}

#[test]
fn a_new_cluster_requires_the_protections_of_its_first_node() {
    let world = &mut World::new();
    let stored = report(world, 2, "acls,internal-tls,secure-defaults");
    assert_eq!(stored, "1;acls,internal-tls,secure-defaults");
    world.register(1, DirectoryState::Intact);
    assert_eq!(report(world, 1, ""), stored);
}

#[test]
fn a_running_cluster_requires_a_protection_once_all_nodes_have_it_and_until_it_is_disabled() {
    let world = &mut World::with_brokers(&[1, 2]);
    assert_eq!(report(world, 1, "acls,logins"), "");
    assert_eq!(report(world, 1, "acls"), "");
    assert_eq!(report(world, 2, "acls,logins"), "1;acls");
    assert_eq!(report(world, 2, ""), "1;acls");
    alter(world, Protections::parse("1;acls").removal());
    assert_eq!(report(world, 2, "acls"), "1;");
    assert_eq!(report(world, 1, "acls"), "1;acls");
}

#[test]
fn an_older_cluster_never_gets_the_defaults_of_a_new_one() {
    let world = &mut World::with_brokers(&[1]);
    assert_eq!(report(world, 1, "logins,secure-defaults"), "1;logins");
}

#[test]
fn each_request_to_disconnect_a_user_changes_its_stored_value() {
    let world = &mut World::with_brokers(&[1]);
    alter(world, disconnects::request("ada"));
    alter(world, disconnects::request("bob"));
    let before = Disconnects::of(&world.image);
    alter(world, disconnects::request("ada"));
    assert_eq!(
        Vec::from_iter(Disconnects::of(&world.image).since(&before)),
        ["ada"]
    );
    assert_eq!(
        world
            .image
            .config(&metadata_log(), "chronik.disconnect.ada"),
        Some("1;2")
    );
}
