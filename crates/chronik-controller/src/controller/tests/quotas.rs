//! Client quotas: validation, precedence, filters and the stored form.

use std::sync::Arc;

use super::*;
use crate::controller::quotas::ENTITIES_MAX;
use crate::{AlterClientQuotas, ItemResult, QuotaAlteration, QuotaFilter, QuotaKey};

/// Parses an entity such as `user=alice,client-id`. A type without a name is the default entity.
fn parse(entity: &str, ops: &[(&str, Option<f64>)]) -> ItemResult<QuotaAlteration> {
    let parts = entity.split(',').filter(|part| !part.is_empty());
    let parts = parts.map(|part| match part.split_once('=') {
        Some((kind, name)) => (kind, Some(name)),
        None => (part, None),
    });
    QuotaAlteration::parse(parts, ops.iter().copied())
}

fn produce_rate(entity: &str, rate: Option<f64>) -> QuotaAlteration {
    parse(entity, &[("producer_byte_rate", rate)]).unwrap()
}

impl World {
    fn alter_quotas(&mut self, entries: Vec<QuotaAlteration>, validate_only: bool) -> Vec<String> {
        let request = ControllerRequest::AlterClientQuotas(AlterClientQuotas {
            entries,
            validate_only,
        });
        let ControllerResponse::AlterClientQuotas(results) = self.submit(request) else {
            panic!("the response has the type of its request");
        };
        let errors = results.into_iter().filter_map(Result::err);
        errors.map(|error| error.to_string()).collect()
    }

    fn set_quotas(&mut self, entries: Vec<QuotaAlteration>) {
        assert_eq!(self.alter_quotas(entries, false), [""; 0]);
    }
}

#[test]
fn invalid_entities_keys_and_values_are_refused() {
    let rate = |value| vec![("producer_byte_rate", Some(value))];
    let long_name = format!("user={}", "x".repeat(513));
    let refusals = [
        ("", rate(1.0)),
        ("topic=t", rate(1.0)),
        ("user=", rate(1.0)),
        (&long_name, rate(1.0)),
        ("user,ip", rate(1.0)),
        ("ip=example.org", rate(1.0)),
        ("ip", rate(1.0)),
        ("user", vec![("connection_creation_rate", Some(1.0))]),
        ("user", [rate(1.0), rate(2.0)].concat()),
        ("user", rate(0.0)),
        ("user", rate(1.5)),
        ("user", rate(1e19)),
        ("user", rate(f64::NAN)),
        ("user", vec![("request_percentage", Some(f64::INFINITY))]),
        ("ip", vec![("connection_creation_rate", Some(3e9))]),
    ]
    .map(|(entity, ops)| parse(entity, &ops).unwrap_err());
    assert!(refusals.iter().all(|e| e.code == ErrorCode::InvalidRequest));
    check(
        &refusals.map(|error| error.message.unwrap()).join("\n"),
        expect![[r#"
            Invalid empty client quota entity
            Unhandled client quota entity type: topic
            Empty user not supported
            A user with a quota has at most 512 bytes.
            Invalid quota entity combination, IP entity should not be combined with User or ClientId
            example.org is not a valid IP address; host names are not supported.
            Invalid configuration key producer_byte_rate
            Invalid configuration key connection_creation_rate
            Duplicate quota key producer_byte_rate
            Quota producer_byte_rate must be greater than 0
            producer_byte_rate cannot be a fractional value.
            Proposed value for producer_byte_rate is too large for a LONG.
            Quota producer_byte_rate must be a finite number
            Quota request_percentage must be a finite number
            Proposed value for connection_creation_rate is too large for an INT."#]],
    );
}

#[test]
fn the_most_specific_entity_sets_each_key_and_names_its_bucket() {
    let by_precedence = [
        "user=u,client-id=c",
        "user=u,client-id",
        "user=u",
        "user,client-id=c",
        "user,client-id",
        "user",
        "client-id=c",
        "client-id",
    ];
    let mut world = World::at_newest_level();
    let ranked = || (1..).map(f64::from).zip(by_precedence);
    world.set_quotas(ranked().map(|(n, e)| produce_rate(e, Some(n))).collect());
    let fetch_rate = [("consumer_byte_rate", Some(99.0))];
    world.set_quotas(vec![parse("client-id=c", &fetch_rate).unwrap()]);
    let user = Arc::from("u");
    let client_id = Arc::from("c");
    for (rank, entity) in ranked() {
        let resolved = world.image.client_quotas().resolve(&user, &client_id);
        let produce = resolved[QuotaKey::ProducerByteRate as usize].unwrap();
        assert_eq!(
            (produce.limit, produce.is_per_user, produce.is_per_client_id),
            (rank, entity.contains("user"), entity.contains("client-id"))
        );
        let fetch = resolved[QuotaKey::ConsumerByteRate as usize].unwrap();
        assert_eq!((fetch.limit, fetch.is_per_user), (99.0, false));
        world.set_quotas(vec![produce_rate(entity, None)]);
    }
    assert_eq!(world.image.client_quotas().len(), 1);
}

#[test]
fn a_filter_selects_by_name_default_or_type() {
    let mut world = World::at_newest_level();
    let entities = ["user=u", "user", "user=u,client-id=c", "client-id=c"];
    world.set_quotas(entities.map(|e| produce_rate(e, Some(1.0))).into());
    let rate = [("connection_creation_rate", Some(1.0))];
    world.set_quotas(vec![parse("ip=0:0:0:0:0:0:0:1", &rate).unwrap()]);
    let select = |components: &[(&str, i8, Option<&str>)], is_strict| {
        let filter = match QuotaFilter::parse(components.iter().copied(), is_strict) {
            Ok(filter) => filter,
            Err(error) => return error.code.to_string(),
        };
        let all = world.image.client_quotas().iter().map(|(entity, _)| entity);
        let selected = all.filter(|entity| filter.matches(entity));
        let names: Vec<_> = selected.map(ToString::to_string).collect();
        format!("[{}]", names.join(" "))
    };
    let lines = [
        select(&[], false),
        select(&[], true),
        select(&[("user", 0, Some("u"))], false),
        select(&[("user", 0, Some("u"))], true),
        select(&[("user", 1, None)], false),
        select(&[("user", 2, None)], true),
        select(&[("user", 2, None), ("client-id", 0, Some("c"))], false),
        select(&[("ip", 0, Some("[::0001]"))], true),
        select(&[("ip", 2, None), ("user", 2, None)], false),
        select(&[("user", 2, None), ("user", 1, None)], false),
        select(&[("user", 0, None)], false),
        select(&[("user", 3, None)], false),
        select(&[("topic", 2, None)], false),
    ];
    check(
        &lines.join("\n"),
        expect![[r#"
            [client-id=c user=<default> user=u user=u,client-id=c ip=::1]
            []
            [user=u user=u,client-id=c]
            [user=u]
            [user=<default>]
            [user=<default> user=u]
            [user=u,client-id=c]
            [ip=::1]
            INVALID_REQUEST
            INVALID_REQUEST
            INVALID_REQUEST
            INVALID_REQUEST
            UNSUPPORTED_VERSION"#]],
    );
}

#[test]
fn nothing_is_stored_for_a_duplicate_for_a_dry_run_or_beyond_the_limit() {
    let one = |name: &str| vec![produce_rate(&format!("user={name}"), Some(1.0))];

    let mut world = World::at_newest_level();
    let twice = [one("a"), one("a")].concat();
    assert_eq!(world.alter_quotas(twice, false).len(), 2);
    assert_eq!(world.alter_quotas(one("a"), true), [""; 0]);
    assert!(world.image.client_quotas().is_empty());

    let too_many = (0..=ENTITIES_MAX).flat_map(|n| one(&n.to_string()));
    assert_eq!(
        world.alter_quotas(too_many.collect(), false),
        ["POLICY_VIOLATION: A cluster holds quotas for at most 10000 entities."]
    );
    world.set_quotas(vec![produce_rate("user=0", Some(2.0))]);
    world.set_quotas([vec![produce_rate("user=0", None)], one("a")].concat());
    assert_eq!(world.image.client_quotas().len(), ENTITIES_MAX);
}

/// The stored samples of quotas must stay readable in later releases.
#[test]
fn stored_samples_of_client_quotas_are_read() {
    let client = [
        ("producer_byte_rate", Some(1024.0)),
        ("consumer_byte_rate", Some(2048.0)),
        ("request_percentage", Some(12.5)),
        ("controller_mutation_rate", Some(0.5)),
    ];
    let address = [("connection_creation_rate", Some(10.0))];
    let entries = [
        parse("user=alice,client-id", &client),
        parse("client-id=app", &client[..1]),
        parse("user", &[("producer_byte_rate", None)]),
        parse("ip=192.0.2.1", &address),
        parse("ip", &address),
    ];
    let request = ControllerRequest::AlterClientQuotas(AlterClientQuotas {
        entries: entries.map(Result::unwrap).into(),
        validate_only: false,
    });
    let mut world = World::at_stored_level(3);
    world.submit(request.clone());
    let stored = |kind: &str| {
        let folder = env!("CARGO_MANIFEST_DIR");
        let path = format!("{folder}/tests/data/level-3-quotas.{kind}");
        std::fs::read(path).unwrap()
    };
    let entry = MetadataEntry::decode(&stored("entry")).unwrap();
    assert_eq!((entry.records.len(), Some(&entry)), (4, world.log.last()));
    for image in [stored("image"), world.image.encode().to_vec()] {
        assert_eq!(MetadataImage::decode(&image).unwrap(), world.image);
    }
    assert_eq!(
        ControllerRequest::decode(&stored("request")).unwrap(),
        request
    );
}
