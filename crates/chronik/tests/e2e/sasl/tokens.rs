//! Delegation tokens: their four APIs, logins with a token, and expiry.

use m::create_delegation_token_request::CreatableRenewers;

use super::http::{AUTHORIZER, allow};
use super::*;

pub(super) const KEY: &str = "delegation.token.secret.key";

type Token = m::CreateDelegationTokenResponse;

pub(super) fn create(client: &mut Client, owner: Option<&str>, max_lifetime_ms: i64) -> Token {
    let request = m::CreateDelegationTokenRequest {
        owner_principal_type: owner.map(|_| "User".into()),
        owner_principal_name: owner.map(Into::into),
        renewers: vec![CreatableRenewers {
            principal_type: "User".into(),
            principal_name: "renewer".into(),
        }],
        max_lifetime_ms,
    };
    client.call(&request, 3).unwrap()
}

fn expire(client: &mut Client, token: &Token, expiry_time_period_ms: i64) -> i16 {
    let request = m::ExpireDelegationTokenRequest {
        hmac: token.hmac.clone(),
        expiry_time_period_ms,
    };
    client.call(&request, 2).unwrap().error_code
}

fn visible(client: &mut Client) -> Vec<String> {
    let request = m::DescribeDelegationTokenRequest { owners: None };
    let tokens = client.call(&request, 3).unwrap().tokens;
    tokens.iter().map(|t| t.token_id.to_string()).collect()
}

pub(super) fn with_token(node: &Node, mechanism: &str, token: &Token) -> Result<Client, Refusal> {
    let mut client = connect(node);
    client.token(mechanism, &token.token_id, &token.hmac)?;
    Ok(client)
}

#[test]
fn a_token_logs_in_as_its_owner_until_it_is_expired_or_the_owner_is_deleted() {
    let dir = data_dir();
    let settings = [
        (KEY, "key-hunter2"),
        ("delegation.token.expiry.check.interval.ms", "50"),
        ("authorizer.class.name", AUTHORIZER),
    ];
    let node = launcher(dir.path(), &settings).start().unwrap();
    let mut admin = log_in(&node, "admin", ADMIN_PASSWORD);
    let [mut alice, mut bob, mut renewer] = ["alice", "bob", "renewer"].map(|user| {
        admin.set_password(user, Some("p"));
        log_in(&node, user, "p")
    });
    let token = create(&mut alice, None, -1);
    assert_eq!(
        token.expiry_timestamp_ms - token.issue_timestamp_ms,
        86_400_000
    );
    assert_eq!(
        token.max_timestamp_ms - token.issue_timestamp_ms,
        604_800_000
    );
    let mut holder = with_token(&node, SHA512, &token).unwrap();
    assert!((1..=86_400_000).contains(&holder.lifetime_ms));
    let line = node.wait_for_line(SHA512).unwrap();
    assert!(
        line.contains("audit_login") && line.contains("User:alice"),
        "{line}"
    );
    assert_eq!(create(&mut holder, None, -1).error_code, 64);
    assert_eq!(
        connect(&node).token(SHA256, &token.token_id, b"wrong"),
        wrong_scram(SHA256)
    );

    assert_eq!(
        (
            create(&mut bob, Some("alice"), -1).error_code,
            visible(&mut bob)
        ),
        (65, vec![])
    );
    assert_eq!(expire(&mut bob, &token, -1), 63);
    const USER: i8 = 7;
    const CREATE_TOKENS: i8 = 13;
    const DESCRIBE_TOKENS: i8 = 14;
    allow(&mut admin, "bob", CREATE_TOKENS, (USER, "User:alice"));
    let second = create(&mut bob, Some("alice"), 3_600_000);
    assert_eq!(visible(&mut bob), [second.token_id.as_str()]);
    allow(&mut admin, "bob", DESCRIBE_TOKENS, (USER, "User:alice"));
    assert_eq!(visible(&mut bob).len(), 2);

    let renew = m::RenewDelegationTokenRequest {
        hmac: second.hmac.clone(),
        renew_period_ms: -1,
    };
    let renewed = renewer.call(&renew, 2).unwrap();
    assert_eq!(renewed.expiry_timestamp_ms, second.max_timestamp_ms);

    // The token expires after 20 ms. The node then closes the connection that used it, and later removes the token.
    assert_eq!(expire(&mut renewer, &token, 20), 0);
    holder.expect_close();
    assert_eq!(
        with_token(&node, SHA256, &token).map(drop),
        wrong_scram(SHA256)
    );
    let deadline = Instant::now() + wire::READ_MAX;
    while visible(&mut alice).len() > 1 {
        assert!(Instant::now() < deadline);
    }
    assert_eq!(expire(&mut alice, &token, -1), 62);

    let mut holder = with_token(&node, SHA256, &second).unwrap();
    admin.set_password("alice", None);
    holder.expect_close();
    assert!(visible(&mut admin).is_empty());
    assert_shows_none_of(node, &[SECRET, &STANDARD.encode(&token.hmac)]);
}

#[test]
fn a_token_survives_a_restart_but_not_a_change_of_the_secret_key() {
    let dir = data_dir();
    let start = |key| launcher(dir.path(), &[(KEY, key)]).start().unwrap();
    let node = start("first");
    let token = create(&mut log_in(&node, "admin", ADMIN_PASSWORD), None, -1);
    node.terminate().unwrap();
    for (key, is_valid, code) in [("first", true, 0), ("second", false, 0), ("", false, 61)] {
        let node = start(key);
        assert_eq!(with_token(&node, SHA256, &token).is_ok(), is_valid, "{key}");
        let mut admin = log_in(&node, "admin", ADMIN_PASSWORD);
        assert_eq!(create(&mut admin, None, -1).error_code, code);
        node.terminate().unwrap();
    }
}
