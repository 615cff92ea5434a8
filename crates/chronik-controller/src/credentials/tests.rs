//! The controller's decisions about credentials, and the stored form of their records.

use chronik_types::{ChronikVersion, ErrorCode, LogIndex};

use super::ScramMechanism::{Sha256, Sha512};
use super::*;
use crate::controller::credentials::TOKENS_PER_OWNER_MAX;
use crate::controller::tests::Seeded;
use crate::request::RequestKind;
use crate::{
    Controller, ControllerRequest, ControllerResponse, MetadataDelta, MetadataEntry, MetadataImage,
    MetadataRecord,
};

fn secret(text: &str) -> SecretBytes {
    SecretBytes(text.into())
}

fn at(millis: i64) -> Timestamp {
    Timestamp::from_millis(millis)
}

fn credential(salt: &str, iterations: i32) -> ScramCredential {
    ScramCredential {
        salt: secret(salt),
        iterations,
        stored_key: secret("stored"),
        server_key: secret("server"),
    }
}

fn token(id: &str, owner: &str) -> Arc<DelegationToken> {
    Arc::new(DelegationToken {
        id: id.to_owned(),
        owner: Principal::user(owner),
        requester: Principal::user("requester"),
        renewers: vec![Principal::user("renewer")],
        issued: at(10),
        expiry: at(100),
        max: at(200),
        hmac_digest: secret(id),
        credentials: [credential("a", 4096), credential("b", 4096)],
    })
}

/// Builds an AlterScramCredentials request. Each change has a user, a mechanism, and an iteration count, which is
/// `None` for a deletion.
fn alter(changes: &[(&str, Option<ScramMechanism>, Option<i32>)]) -> ControllerRequest {
    let alterations = changes
        .iter()
        .map(|(user, mechanism, iterations)| ScramAlteration {
            user: (*user).to_owned(),
            mechanism: *mechanism,
            credential: iterations.map(|iterations| credential("altered", iterations)),
        });
    ControllerRequest::AlterScramCredentials(AlterScramCredentials {
        alterations: alterations.collect(),
        decoy_key: secret("key of alter"),
    })
}

fn admin(user: &str) -> ControllerRequest {
    ControllerRequest::CreateAdmin(Box::new(CreateAdmin {
        user: user.to_owned(),
        credentials: [credential("first", 4096), credential("first", 4096)],
        decoy_key: secret("key of admin"),
    }))
}

fn change(now: i64, change: TokenChange) -> ControllerRequest {
    let now = at(now);
    ControllerRequest::AlterToken(AlterToken { now, change })
}

fn set_expiry(now: i64, id: &str, user: &str, expiry: Option<i64>) -> ControllerRequest {
    let set = TokenChange::SetExpiry {
        hmac_digest: secret(id),
        principal: Principal::user(user),
        expiry: expiry.map(at),
    };
    change(now, set)
}

/// Sample requests of one kind, which cover every variant of their fields.
pub(crate) fn requests_of(kind: RequestKind) -> Vec<ControllerRequest> {
    let mut all = vec![
        alter(&[("a", Some(Sha512), Some(5000)), ("b", None, None)]),
        admin("root"),
        change(1, TokenChange::Create(token("t", "a"))),
        set_expiry(1, "t", "a", Some(2)),
        set_expiry(1, "t", "a", None),
        change(1, TokenChange::RemoveExpired),
    ];
    all.retain(|request| request.kind() == kind);
    all
}

struct Cluster(MetadataImage);

impl Cluster {
    fn at_level(level: ChronikVersion) -> Self {
        let mut image = MetadataImage::default();
        let name = ChronikVersion::NAME.to_owned();
        image.features.insert(name, level as i16);
        Self(image)
    }

    fn submit(&mut self, request: &ControllerRequest) -> ControllerResponse {
        let decision = Controller::default().decide(&self.0, request, &mut Seeded(1));
        for record in &decision.records {
            let delta = &mut MetadataDelta::default();
            self.0.replay(LogIndex::new(1), record, delta);
        }
        decision.response
    }

    /// The error code of each item.
    fn codes(&mut self, request: &ControllerRequest) -> Vec<ErrorCode> {
        let errors = match self.submit(request) {
            ControllerResponse::AlterScramCredentials(users) => {
                users.into_iter().map(|(_, result)| result.err()).collect()
            }
            ControllerResponse::CreateAdmin(result) => vec![result.err()],
            ControllerResponse::AlterToken(result) => vec![result.err()],
            other => panic!("{other:?}"),
        };
        let codes = errors.into_iter();
        codes
            .map(|error| error.map_or(ErrorCode::None, |error| error.code))
            .collect()
    }

    fn salt(&self, user: &str, mechanism: ScramMechanism) -> Option<&[u8]> {
        let credential = self.0.credentials().scram(user, mechanism)?;
        Some(&credential.salt.0)
    }
}

#[test]
fn each_user_of_a_request_gets_kafkas_error_and_only_valid_changes_are_stored() {
    let mut cluster = Cluster::at_level(ChronikVersion::Baseline);
    let codes = cluster.codes(&alter(&[
        ("", Some(Sha256), Some(4096)),
        ("a", Some(Sha256), Some(4095)),
        ("b", Some(Sha256), Some(16_385)),
        ("c", None, Some(4096)),
        ("d", Some(Sha256), None),
        ("e", Some(Sha256), Some(4096)),
        ("e", Some(Sha512), Some(4096)),
        ("f", Some(Sha512), Some(16_384)),
    ]));
    let mut expected = vec![ErrorCode::UnacceptableCredential; 3];
    expected.extend([
        ErrorCode::UnsupportedSaslMechanism,
        ErrorCode::ResourceNotFound,
        ErrorCode::DuplicateResource,
        ErrorCode::None,
    ]);
    assert_eq!(codes, expected);
    let stored = cluster.0.credentials();
    assert_eq!(stored.users(Sha256).count(), 0);
    assert!(stored.users(Sha512).map(|(user, _)| user).eq(["f"]));
}

#[test]
fn the_admin_is_created_once_and_neither_reset_nor_resurrected() {
    let mut cluster = Cluster::at_level(ChronikVersion::Baseline);
    let created = |is_new| ControllerResponse::CreateAdmin(Ok(is_new));
    assert_eq!(cluster.submit(&admin("root")), created(true));
    cluster.submit(&alter(&[("root", Some(Sha256), Some(4096))]));
    assert_eq!(cluster.submit(&admin("root")), created(false));
    assert_eq!(cluster.salt("root", Sha256), Some(&b"altered"[..]));

    for mechanism in ScramMechanism::ALL {
        cluster.submit(&alter(&[("root", Some(mechanism), None)]));
    }
    cluster.0 = MetadataImage::decode(&cluster.0.encode()).unwrap();
    assert_eq!(cluster.submit(&admin("root")), created(false));
    assert_eq!(cluster.salt("root", Sha256), None);

    cluster.submit(&alter(&[("existing", Some(Sha256), Some(4096))]));
    assert_eq!(cluster.submit(&admin("existing")), created(false));
    assert_eq!(cluster.salt("existing", Sha512), None);
    assert_eq!(cluster.0.credentials().decoy_key(), b"key of admin");
}

#[test]
fn a_token_is_renewed_by_its_principals_up_to_its_maximum_and_removed_after_its_expiry() {
    let mut cluster = Cluster::at_level(ChronikVersion::Baseline);
    for id in ["t", "u", "v"] {
        cluster.submit(&change(10, TokenChange::Create(token(id, "owner"))));
    }
    let renewed = cluster.submit(&set_expiry(50, "t", "renewer", Some(999)));
    assert_eq!(renewed, ControllerResponse::AlterToken(Ok(at(200))));
    for (now, id, user, expiry, code) in [
        (50, "x", "owner", None, ErrorCode::DelegationTokenNotFound),
        (
            50,
            "t",
            "requester",
            None,
            ErrorCode::DelegationTokenOwnerMismatch,
        ),
        (
            101,
            "u",
            "owner",
            Some(150),
            ErrorCode::DelegationTokenExpired,
        ),
        (101, "v", "owner", None, ErrorCode::None),
    ] {
        assert_eq!(cluster.codes(&set_expiry(now, id, user, expiry)), [code]);
    }
    assert_eq!(cluster.0.credentials().tokens().count(), 2);
    cluster.submit(&change(101, TokenChange::RemoveExpired));
    assert!(cluster.0.credentials().tokens().map(|t| &t.id).eq(["t"]));
}

#[test]
fn deleting_the_last_credential_of_a_user_removes_its_tokens() {
    let mut cluster = Cluster::at_level(ChronikVersion::Baseline);
    cluster.submit(&admin("owner"));
    cluster.submit(&change(10, TokenChange::Create(token("t", "owner"))));
    cluster.submit(&change(10, TokenChange::Create(token("u", "other"))));
    cluster.submit(&alter(&[("owner", Some(Sha256), None)]));
    assert_eq!(cluster.0.credentials().tokens().count(), 2);
    cluster.submit(&alter(&[("owner", Some(Sha512), None)]));
    assert!(cluster.0.credentials().tokens().map(|t| &t.id).eq(["u"]));
}

#[test]
fn the_number_and_the_size_of_an_owners_tokens_are_limited() {
    let mut cluster = Cluster::at_level(ChronikVersion::Baseline);
    for id in 0..TOKENS_PER_OWNER_MAX {
        let record = CredentialRecord::TokenChanged(token(&id.to_string(), "owner"));
        cluster.0.credentials.replay(&record);
    }
    for (owner, code) in [
        ("owner", ErrorCode::PolicyViolation),
        (&"x".repeat(5000), ErrorCode::PolicyViolation),
        ("other", ErrorCode::None),
    ] {
        let create = change(10, TokenChange::Create(token("t", owner)));
        assert_eq!(cluster.codes(&create), [code]);
    }
}

#[test]
fn the_stored_samples_open_and_debug_shows_no_key() {
    let scram = |user: &str, credential| CredentialRecord::ScramChanged {
        user: user.to_owned(),
        mechanism: Sha512,
        credential,
    };
    let records = [
        scram("alice", Some(credential("salt", 8192))),
        scram("bob", None),
        CredentialRecord::DecoyKeySet(secret("decoy")),
        CredentialRecord::AdminCreated("root".to_owned()),
        CredentialRecord::TokenChanged(token("t", "alice")),
        CredentialRecord::TokenRemoved("u".to_owned()),
    ];
    let records = records.map(MetadataRecord::Credential).into();
    let mut image = MetadataImage::default();
    image.apply(LogIndex::new(0), &MetadataEntry::barrier());
    let entry = MetadataEntry::decided(LogIndex::new(0), records);
    image.apply(LogIndex::new(1), &entry);
    assert_eq!(image.credentials().records().count(), 4);
    let stored = |name| std::fs::read(format!("tests/data/credentials.{name}")).unwrap();
    assert_eq!(MetadataEntry::decode(&stored("entry")), Ok(entry));
    assert_eq!(MetadataImage::decode(&stored("image")), Ok(image.clone()));
    let key_as_numbers = format!("{:?}", b"stored".to_vec());
    assert!(!format!("{image:?}").contains(&key_as_numbers));
}
