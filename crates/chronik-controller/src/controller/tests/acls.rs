//! Tests of creating and deleting ACLs: the feature level, the limits and the stored format.

use std::sync::Arc;

use chronik_types::{ChronikVersion, Principal};

use super::*;
use crate::Requester;
use crate::acl::tests::on_topic;
use crate::acl::{Acl, AclFilter, AclOperation, Acls, Permission, ResourceType};
use crate::error::ItemResult;

fn read(topic: &str) -> Acl {
    on_topic(Permission::Allow, AclOperation::Read, topic)
}

impl World {
    fn create_acls(&mut self, acls: Vec<Acl>) -> ItemResult<Vec<Option<ErrorCode>>> {
        let ControllerResponse::CreateAcls(results) =
            self.submit(ControllerRequest::CreateAcls(acls))
        else {
            panic!("a response of another kind");
        };
        Ok(results?
            .into_iter()
            .map(|result| result.err().map(|e| e.code))
            .collect())
    }

    fn delete_acls(&mut self, filters: Vec<AclFilter>) -> ItemResult<Vec<Vec<Acl>>> {
        match self.submit(ControllerRequest::DeleteAcls(filters)) {
            ControllerResponse::DeleteAcls(results) => results,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn an_invalid_acl_fails_alone_and_a_repeated_one_is_written_once() {
    let mut world = World::at_level(ChronikVersion::Baseline);
    let no_type = Acl {
        principal: "alice".to_owned(),
        ..read("a")
    };
    let other_cluster = Acl {
        resource_type: ResourceType::Cluster,
        ..read("a")
    };
    let long = read(&"a".repeat(1 << 15));
    let acls = vec![read("a"), read(""), no_type, other_cluster, long, read("a")];
    let invalid = Some(ErrorCode::InvalidRequest);
    assert_eq!(
        world.create_acls(acls).unwrap(),
        [None, invalid, invalid, invalid, invalid, None]
    );
    assert_eq!(world.log.last().unwrap().records.len(), 1);
    let deleted = world.delete_acls(vec![AclFilter::default(); 2]).unwrap();
    assert_eq!(deleted, [[read("a")], [read("a")]]);
    assert_eq!(world.log.last().unwrap().records.len(), 1);
    assert!(world.image.acls().is_empty());
}

#[test]
fn the_limits_refuse_new_acls_and_a_deletion_of_too_many_deletes_none() {
    let mut world = World::at_level(ChronikVersion::Baseline);
    let acls = (1..Acls::COUNT_MAX).map(|n| read(&n.to_string()));
    world.image.acls = Arc::new(acls.collect());
    let mut records = Vec::new();
    let wanted = [read("a"), read("b"), read("1")];
    let results = super::super::acls::create(&world.image, &wanted, &mut records).unwrap();
    let codes: Vec<_> = results
        .into_iter()
        .map(|r| r.err().map(|e| e.code))
        .collect();
    assert_eq!(
        (codes, records.len()),
        (vec![None, Some(ErrorCode::PolicyViolation), None], 1)
    );
    let refusal = world.delete_acls(vec![AclFilter::default()]).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::InvalidRequest);
    assert_eq!(world.image.acls().len(), Acls::COUNT_MAX - 1);
}

/// The stored samples must stay readable in later releases.
#[test]
fn stored_samples_of_acls_are_read() {
    let mut world = World::at_stored_level(3);
    let acls = vec![
        read("a"),
        on_topic(Permission::Deny, AclOperation::All, "b-"),
    ];
    world.create_acls(acls.clone()).unwrap();
    let requester = Requester {
        principal: Principal::user("admin"),
        address: "10.0.0.1:4000".parse().unwrap(),
    };
    let path = |kind| {
        format!(
            "{}/tests/data/level-3-acls.{kind}",
            env!("CARGO_MANIFEST_DIR")
        )
    };
    let stored = |kind| std::fs::read(path(kind)).unwrap();
    assert_eq!(
        MetadataEntry::decode(&stored("entry")).ok().as_ref(),
        world.log.last()
    );
    assert_eq!(
        MetadataImage::decode(&stored("image")).unwrap(),
        world.image
    );
    assert_eq!(
        MetadataImage::decode(&world.image.encode()).unwrap(),
        world.image
    );
    let request = ControllerRequest::CreateAcls(acls);
    assert_eq!(request.encode_for(Some(&requester)), stored("request"));
    let decoded = ControllerRequest::decode_with_requester(&stored("request"));
    assert_eq!(decoded.unwrap(), (request, Some(requester)));
}
