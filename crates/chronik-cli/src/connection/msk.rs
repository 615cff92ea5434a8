//! IAM logins to Amazon MSK. The credential is a request presigned with AWS Signature Version 4. It is sent either
//! through the SASL mechanism `AWS_MSK_IAM` or as an OAuth token.

use std::collections::BTreeMap;
use std::fmt::{self};
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_buckets::{AwsIdentity, AwsKeys, SetupError};
use chronik_client::{HostSigner, Secret, TokenError, TokenSource};
use chronik_io::Clock;
use chronik_io::task::BoxFuture;
use chronik_records::time::rfc3339;
use data_encoding::HEXLOWER;
use hmac::{Hmac, Mac};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest, Sha256};

use super::secret::cloud_access;
use super::settings::{AWS_INSTANCE, AWS_PROFILE, Settings};
use crate::{Failure, usage};

const SERVICE: &str = "kafka-cluster";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const USER_AGENT: &str = "chronik";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

type Query = BTreeMap<&'static str, String>;

pub(super) struct Signer {
    identity: AwsIdentity,
    region: String,
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IAM in {}", self.region)
    }
}

/// Extracts the region from an address such as `b-1.orders.abc123.c2.kafka.eu-central-1.amazonaws.com:9098`.
fn region_of(address: &str) -> Option<&str> {
    let (before, _) = address.split_once(".amazonaws.com")?;
    before.rsplit('.').next()
}

pub(super) fn signer(settings: &Settings) -> Result<Arc<Signer>, Failure> {
    let mut access = cloud_access(settings.is_on(AWS_INSTANCE));
    if let Some(profile) = settings.get(AWS_PROFILE) {
        // Drop the credentials from the environment variables, so that the named AWS profile takes precedence, as it
        // does in Amazon's library.
        let others = [
            "AWS_ACCESS_KEY_ID",
            "AWS_SECRET_ACCESS_KEY",
            "AWS_SESSION_TOKEN",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
        ];
        access
            .variables
            .retain(|name, _| !others.contains(&name.as_str()));
        access
            .variables
            .insert("AWS_PROFILE".to_owned(), profile.to_owned());
    }
    let identity = AwsIdentity::new(access).map_err(|reason| match reason {
        SetupError::NoCredentials { .. } => usage(
            "an IAM login has no credentials: set AWS_ACCESS_KEY_ID and \
            AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; or allow the machine's own identity with \
            chronik.instance.credentials=true in the client.properties",
        ),
        SetupError::Invalid(reason) => usage(format!("an IAM login: {reason}")),
    })?;
    let in_name = settings
        .addresses()
        .iter()
        .find_map(|address| region_of(address).map(str::to_owned));
    let region = in_name.or_else(|| identity.region.clone());
    let region = region.ok_or_else(|| {
        usage("an IAM login needs AWS_REGION, because the brokers' names have no region")
    })?;
    Ok(Arc::new(Signer { identity, region }))
}

fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(text).finalize().into_bytes().to_vec()
}

fn encoded(query: &Query) -> String {
    let pairs = query
        .iter()
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Returns the query parameters of a presigned `GET https://<host>/` request, including the signature.
fn presign(keys: &AwsKeys, region: &str, host: &str, now_ms: i64) -> Query {
    let time = format!("{:.15}Z", rfc3339(now_ms).replace(['-', ':'], ""));
    let scope = [&time[..8], region, SERVICE, "aws4_request"];
    let mut query = Query::from([
        ("Action", format!("{SERVICE}:Connect")),
        ("X-Amz-Algorithm", ALGORITHM.to_owned()),
        (
            "X-Amz-Credential",
            format!("{}/{}", keys.id, scope.join("/")),
        ),
        ("X-Amz-Date", time.clone()),
        ("X-Amz-Expires", "900".to_owned()),
        ("X-Amz-SignedHeaders", "host".to_owned()),
    ]);
    query.extend(
        keys.token
            .clone()
            .map(|token| ("X-Amz-Security-Token", token)),
    );
    let request = format!(
        "GET\n/\n{}\nhost:{host}\n\nhost\n{}",
        encoded(&query),
        HEXLOWER.encode(&Sha256::digest(""))
    );
    let signed = format!(
        "{ALGORITHM}\n{time}\n{}\n{}",
        scope.join("/"),
        HEXLOWER.encode(&Sha256::digest(request))
    );
    let key = scope
        .iter()
        .fold(format!("AWS4{}", keys.secret).into_bytes(), |key, part| {
            hmac(&key, part)
        });
    query.insert("X-Amz-Signature", HEXLOWER.encode(&hmac(&key, &signed)));
    query
}

impl Signer {
    async fn presign(&self, host: &str) -> Result<Query, TokenError> {
        let keys = self.identity.keys().await.map_err(|message| TokenError {
            message,
            is_retriable: false,
        })?;
        Ok(presign(
            &keys,
            &self.region,
            host,
            Clock::real().wall().as_millis(),
        ))
    }
}

impl HostSigner for Signer {
    fn sign<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Result<Secret, TokenError>> {
        Box::pin(async move {
            let mut message = serde_json::json!({ "version": "2020_10_22", "host": host, "user-agent": USER_AGENT });
            for (name, value) in self.presign(host).await? {
                message[name.to_ascii_lowercase()] = value.into();
            }
            Ok(Secret::new(&message.to_string()))
        })
    }
}

impl TokenSource for Signer {
    fn token(&self) -> BoxFuture<'_, Result<Secret, TokenError>> {
        Box::pin(async move {
            let host = format!("kafka.{}.amazonaws.com", self.region);
            let query = encoded(&self.presign(&host).await?);
            let url = format!("https://{host}/?{query}&User-Agent={USER_AGENT}");
            Ok(Secret::new(&BASE64_URL_SAFE_NO_PAD.encode(url)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected signatures come from aws-msk-iam-sasl-signer-python, for the same keys and time.
    #[test]
    fn the_signature_matches_amazons_signer() {
        for (token, signature) in [
            (
                None,
                "993fd8563d4b98148a369944465a3c4f3f43b71e8b8c33363c15050947fb9a86",
            ),
            (
                Some("a/b+c= d"),
                "3a665696e23a3b3f999f1180dbd8d1c0de9673ad6a8c4d44d77d8050fbcae2ac",
            ),
        ] {
            let keys = AwsKeys {
                id: "the-key-id".to_owned(),
                secret: "the/secret+key".to_owned(),
                token: token.map(str::to_owned),
            };
            let query = presign(
                &keys,
                "eu-central-1",
                "kafka.eu-central-1.amazonaws.com",
                1_772_366_400_123,
            );
            assert_eq!(query["X-Amz-Signature"], signature);
        }
        let broker = "b-1.orders.abc123.c2.kafka.eu-central-1.amazonaws.com:9098";
        assert_eq!(
            [region_of(broker), region_of("localhost:9098")],
            [Some("eu-central-1"), None]
        );
    }
}
