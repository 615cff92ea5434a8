//! Tests that compare the index with a scan of all ACLs, and examples of Kafka's rules.

use core::net::IpAddr;

use chronik_types::{Groups, Principal};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;

/// Hosts of ACLs, each with the indexes of the [`ADDRESSES`] that it matches.
const HOSTS: &[(&str, &[usize])] = &[
    ("*", &[0, 1, 2, 3]),
    ("10.0.0.1", &[0]),
    ("10.0.0.0/24", &[0, 1]),
    ("0.0.0.0/0", &[0, 1, 2]),
    ("0:0:0:0:0:0:0:1", &[3]),
    ("::1", &[3]),
    ("localhost", &[]),
    ("10.0.0.0/33", &[]),
];
const ADDRESSES: [&str; 4] = ["10.0.0.1", "10.0.0.2", "10.0.1.1", "::1"];

fn name() -> impl Strategy<Value = String> {
    prop_oneof![20 => "[äö]{1,3}", 1 => Just(WILDCARD.to_owned())]
}

pub(crate) fn acl() -> impl Strategy<Value = Acl> {
    let pattern = (
        select(&ResourceType::VALUES[..2]),
        select(PatternType::VALUES),
        name(),
    );
    let client = (select(&["User:a", "User:b", "User:*"]), select(HOSTS));
    let right = (select(AclOperation::VALUES), select(Permission::VALUES));
    (pattern, client, right).prop_map(|(pattern, (principal, (host, _)), right)| Acl {
        resource_type: pattern.0,
        pattern_type: pattern.1,
        name: pattern.2,
        principal: principal.to_owned(),
        host: host.to_owned(),
        operation: right.0,
        permission: right.1,
    })
}

pub(crate) fn filter() -> impl Strategy<Value = AclFilter> {
    let pattern = (1..=4_i8).prop_map(|code| PatternFilter::from_code(code).unwrap());
    let present = vec(proptest::bool::weighted(0.2), 5);
    (acl(), pattern, option::of(name()), present).prop_map(|(acl, pattern, name, has)| AclFilter {
        resource_type: has[0].then_some(acl.resource_type),
        pattern,
        name,
        principal: has[1].then_some(acl.principal),
        host: has[2].then_some(acl.host),
        operation: has[3].then_some(acl.operation),
        permission: has[4].then_some(acl.permission),
    })
}

/// An ACL of `User:a` on topics, from any host. A name that ends in `-` is a prefix.
pub(crate) fn on_topic(permission: Permission, operation: AclOperation, name: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: if name.ends_with('-') {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        },
        name: name.to_owned(),
        principal: "User:a".to_owned(),
        host: WILDCARD.to_owned(),
        operation,
        permission,
    }
}

fn address(index: usize) -> IpAddr {
    ADDRESSES[index].parse().unwrap()
}

/// The reference authorizer: decides whether `User:a` is allowed by scanning every ACL.
fn scan(acls: &[Acl], from: usize, operation: AclOperation, topic: &str, default: bool) -> bool {
    use AclOperation as Op;
    let covering = acls
        .iter()
        .filter(|acl| acl.resource_type == ResourceType::Topic && acl.covers(topic));
    let own = covering.clone().filter(|acl| {
        let (_, addresses) = HOSTS.iter().find(|(host, _)| *host == acl.host).unwrap();
        ["User:a", "User:*"].contains(&acl.principal.as_str()) && addresses.contains(&from)
    });
    let has = |permission, operations: &[Op]| {
        let mut own = own.clone().filter(|acl| acl.permission == permission);
        own.any(|acl| {
            [operation, Op::All]
                .iter()
                .chain(operations)
                .any(|op| *op == acl.operation)
        })
    };
    let implying: &[Op] = match operation {
        Op::Describe => &[Op::Read, Op::Write, Op::Delete, Op::Alter],
        Op::DescribeConfigs => &[Op::AlterConfigs],
        _ => &[],
    };
    !has(Permission::Deny, &[])
        && (has(Permission::Allow, implying) || (default && covering.clone().count() == 0))
}

proptest! {
    #[test]
    fn the_index_decides_as_a_scan_of_all_acls_does(
        acls in vec(acl(), 0..80),
        clients in vec((name(), 0..ADDRESSES.len()), 6),
        allow_everyone_if_no_acl_found: bool,
    ) {
        let set: Acls = acls.iter().cloned().collect();
        let config = AuthorizerConfig { allow_everyone_if_no_acl_found, ..Default::default() };
        let operations = ResourceType::Topic.operations().iter();
        let cases = operations.flat_map(|op| clients.iter().map(move |client| (*op, client.clone())));
        for (operation, (topic, from)) in cases {
            let principal = &Principal::user("a");
            let resource = Resource::topic(&topic);
            let action = Action { principal, address: address(from), operation, resource };
            let expected = scan(&acls, from, operation, &topic, allow_everyone_if_no_acl_found);
            prop_assert_eq!(authorize(&config, &set, action).is_allowed(), expected);
        }
    }

    #[test]
    fn the_acls_of_a_clients_groups_count_as_its_own(
        acls in vec((acl(), "(Group|Grou|User):[a-f]"), 0..80),
        names in option::of(vec("[a-g]", 0..5)),
        (topic, from) in (name(), 0..ADDRESSES.len()),
    ) {
        let groups = names.map_or(Groups::Unknown, |names| Groups::named(names.iter().map(String::as_str)));
        let mut acls: Vec<_> = acls.into_iter().map(|(acl, principal)| Acl { principal, ..acl }).collect();
        let set: Acls = acls.iter().cloned().collect();
        let config = AuthorizerConfig::default();
        for acl in &mut acls {
            let may_be_denied = groups == Groups::Unknown && acl.is_of_group() && acl.permission == Permission::Deny;
            if may_be_denied || groups.principals().contains(&acl.principal) {
                acl.principal = "User:a".to_owned();
            }
        }
        let principal = &Principal::user("a").with_groups(groups);
        for &operation in ResourceType::Topic.operations() {
            let action = Action { principal, address: address(from), operation, resource: Resource::topic(&topic) };
            prop_assert_eq!(authorize(&config, &set, action).is_allowed(), scan(&acls, from, operation, &topic, false));
        }
        let may_write = authorize_any_topic_write(
            &config,
            &acls.into_iter().collect(),
            &Principal::user("a"),
            address(from)
        );
        prop_assert_eq!(authorize_any_topic_write(&config, &set, principal, address(from)), may_write);
    }

    #[test]
    fn a_filter_finds_what_a_scan_finds_and_a_removal_leaves_no_trace(
        acls in vec(acl(), 0..40),
        filter in filter(),
    ) {
        let mut set: Acls = acls.iter().cloned().collect();
        let found: Vec<Acl> = set.matching(&filter).cloned().collect();
        for acl in &found {
            prop_assert!(set.remove(acl));
        }
        let kept: Acls = acls.into_iter().filter(|acl| !filter.matches(acl)).collect();
        prop_assert_eq!(set, kept);
    }
}

#[test]
fn the_ruling_names_the_deciding_rule() {
    use AclOperation::{All, Describe, Read, Write};
    let acls = Acls::from_iter([
        on_topic(Permission::Allow, All, "app-"),
        on_topic(Permission::Allow, Read, "app-log"),
        on_topic(Permission::Deny, Write, "app-log"),
        on_topic(Permission::Deny, Read, "other"),
    ]);
    let config = AuthorizerConfig {
        super_users: [Principal::user("root")].into(),
        allow_everyone_if_no_acl_found: true,
    };
    let rulings = [
        ("a", Write, "app-data"),
        ("a", Describe, "app-log"),
        ("a", Write, "app-log"),
        ("a", Write, "other"),
        ("a", Write, "free"),
        ("root", Write, "app-log"),
    ]
    .map(|(user, operation, topic)| {
        let action = Action {
            principal: &Principal::user(user),
            address: address(0),
            operation,
            resource: Resource::topic(topic),
        };
        let ruling = authorize(&config, &acls, action);
        format!("{}: {ruling}", ruling.is_allowed())
    });
    expect_test::expect![[r#"
        true: ALLOW User:a from host * to ALL on TOPIC:PREFIXED:app-
        true: ALLOW User:a from host * to READ on TOPIC:LITERAL:app-log
        false: DENY User:a from host * to WRITE on TOPIC:LITERAL:app-log
        false: no ACL allows it
        true: the resource has no ACL, and allow.everyone.if.no.acl.found is true
        true: the principal is in super.users"#]]
    .assert_eq(&rulings.join("\n"));
}

#[test]
fn a_write_permission_counts_for_a_producer_id_unless_a_deny_covers_all_of_it() {
    let may_write = |allowed, denied| {
        let acls = Acls::from_iter([
            on_topic(Permission::Allow, AclOperation::Write, allowed),
            on_topic(Permission::Deny, AclOperation::Write, denied),
        ]);
        let config = AuthorizerConfig::default();
        let principal = Principal::user("a");
        authorize_any_topic_write(&config, &acls, &principal, address(0))
    };
    for (allowed, denied) in [("a", "b"), ("a-", "a-b"), ("a-", "a-b-"), ("*", "a-")] {
        assert!(may_write(allowed, denied), "{allowed} {denied}");
    }
    for (allowed, denied) in [("a", "a"), ("a-b", "a-"), ("a-b-", "a-"), ("a-", "*")] {
        assert!(!may_write(allowed, denied), "{allowed} {denied}");
    }
}

#[test]
fn a_lookup_visits_only_the_acls_that_apply() {
    let others = (0..2_500).flat_map(|n| {
        let own = on_topic(Permission::Allow, AclOperation::Write, "orders");
        let principal = format!("User:{n}");
        let host = format!("10.1.{}.{}", n / 256, n % 256);
        [
            on_topic(Permission::Allow, AclOperation::Write, &format!("o{n}")),
            on_topic(Permission::Allow, AclOperation::Write, &format!("o{n}-")),
            Acl {
                principal,
                ..own.clone()
            },
            Acl { host, ..own },
        ]
    });
    let own = on_topic(Permission::Allow, AclOperation::Write, "orders");
    let acls: Acls = others.chain([own.clone()]).collect();
    let covering = acls.covering(Resource::topic("orders"));
    let principal = Principal::user("a");
    let visited = covering.flat_map(|entries| entries.of_client(&principal, address(0)));
    assert_eq!((acls.len(), visited.collect()), (10_001, vec![&own]));
}
