//! Builds a bucket's client from the variables and files that each cloud's own tools read.
//!
//! The library would ask the instance-metadata service whenever it finds no credentials, so they are looked for
//! here first.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::{Disk, OpenMode, RealDisk, read_up_to};
use chronik_io::store::{Bucket, Cloud};
use object_store::RetryConfig;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;

use crate::connector::Connector;
use crate::{Access, Client};

/// The callers repeat what fails, and report it meanwhile.
const RETRIES_MAX: usize = 3;
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);
const PROFILE_BYTES_MAX: usize = 1 << 20;
/// Each names a file. The errors of the library would repeat a value that is the file's content instead.
const FILE_OPTIONS: [&str; 9] = [
    "aws_ca_bundle",
    "aws_config_file",
    "aws_container_authorization_token_file",
    "aws_shared_credentials_file",
    "aws_web_identity_token_file",
    "azure_federated_token_file",
    "google_application_credentials",
    "google_service_account",
    "google_service_account_path",
];

/// The variables of one cloud, by their names in lower case, as the library takes them.
#[derive(Default)]
struct Options(BTreeMap<String, String>);

impl Options {
    fn of(access: &Access, prefix: &str) -> Result<Self, String> {
        let mut options = Self::default();
        for (name, value) in access
            .variables
            .iter()
            .filter(|it| it.0.starts_with(prefix))
        {
            options.or(&name.to_ascii_lowercase(), Some(value));
        }
        let is_no_file = |name: &&str| {
            options
                .get(name)
                .is_some_and(|path| !Path::new(path).exists())
        };
        match FILE_OPTIONS.into_iter().find(is_no_file) {
            Some(name) => Err(format!(
                "{} does not name a readable file",
                name.to_ascii_uppercase()
            )),
            None => Ok(options),
        }
    }

    /// The library panics on a value that fits into no header or host name.
    fn check(&self) -> Result<(), String> {
        let is_invalid = |(name, value): &(&String, &String)| match name.as_str() {
            "aws_region" => !value
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)),
            "google_service_account_key" | "azure_storage_connection_string" => false,
            _ => value.contains(char::is_control),
        };
        self.0.iter().find(is_invalid).map_or(Ok(()), |(name, _)| {
            Err(format!(
                "{} has a character that it cannot have",
                name.to_ascii_uppercase()
            ))
        })
    }

    fn get(&self, name: &str) -> Option<&String> {
        self.0.get(name)
    }

    /// Sets an option that is not set. Secrets that were made with `echo` end in a line break.
    fn or(&mut self, name: &str, value: Option<impl AsRef<str>>) {
        let value = value.map(|value| value.as_ref().trim().to_owned());
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            self.0.entry(name.to_owned()).or_insert(value);
        }
    }

    /// Whether all options of one of these sets are given.
    fn has_any(&self, sets: &[&[&str]]) -> bool {
        (sets.iter()).any(|names| names.iter().all(|name| self.0.contains_key(*name)))
    }

    fn known<K: std::str::FromStr>(self) -> impl Iterator<Item = (K, String)> {
        (self.0.into_iter()).filter_map(|(name, value)| Some((name.parse().ok()?, value)))
    }
}

fn in_home(access: &Access, path: &str) -> Option<PathBuf> {
    let path = Path::new(access.variables.get("HOME")?).join(path);
    path.exists().then_some(path)
}

pub(crate) fn client(bucket: &Bucket, access: &Access) -> Result<Client, String> {
    let retry = RetryConfig {
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIME_MAX,
        ..RetryConfig::default()
    };
    let options = match bucket.cloud {
        Cloud::S3 => aws(access)?,
        Cloud::Google => google(access)?,
        Cloud::Azure => azure(access)?,
    };
    options.check()?;
    let connector = Connector::new(
        options.get("aws_ca_bundle"),
        access.allows_instance_credentials,
    )?;
    let built: object_store::Result<Client> = match bucket.cloud {
        Cloud::S3 => (options
            .known()
            .fold(AmazonS3Builder::new(), |it, (key, value)| {
                it.with_config(key, value)
            }))
        .with_bucket_name(&bucket.name)
        .with_retry(retry)
        .with_http_connector(connector)
        .build()
        .map(|client| Arc::new(client) as _),
        Cloud::Google => (options
            .known()
            .fold(GoogleCloudStorageBuilder::new(), |it, (key, value)| {
                it.with_config(key, value)
            }))
        .with_bucket_name(&bucket.name)
        .with_retry(retry)
        .with_http_connector(connector)
        .build()
        .map(|client| Arc::new(client) as _),
        Cloud::Azure => (options
            .known()
            .fold(MicrosoftAzureBuilder::new(), |it, (key, value)| {
                it.with_config(key, value)
            }))
        .with_container_name(&bucket.name)
        .with_retry(retry)
        .with_http_connector(connector)
        .build()
        .map(|client| Arc::new(client) as _),
    };
    built.map_err(|error| error.to_string())
}

fn require(is_found: bool, access: &Access, variables: &str) -> Result<(), String> {
    match is_found || access.allows_instance_credentials {
        true => Ok(()),
        false => Err(format!(
            "no credentials: set {variables}; or allow the machine's own identity with chronik.remote.instance.credentials=true, or --instance-credentials for a command"
        )),
    }
}

/// The library panics on some endpoints that are no URL.
fn check_endpoint(endpoint: Option<&String>, variable: &str) -> Result<(), String> {
    match endpoint.is_none_or(|url| chronik_http::Url::parse(url).is_some()) {
        true => Ok(()),
        false => Err(format!(
            "{variable} must be a URL with http:// or https://, and without a user"
        )),
    }
}

fn aws(access: &Access) -> Result<Options, String> {
    const ROLES: &[&[&str]] = &[
        &["aws_web_identity_token_file", "aws_role_arn"],
        &["aws_container_credentials_relative_uri"],
        &[
            "aws_container_credentials_full_uri",
            "aws_container_authorization_token_file",
        ],
    ];
    const KEYS: &[&[&str]] = &[&["aws_access_key_id"], &["aws_secret_access_key"]];
    let mut options = Options::of(access, "AWS_")?;
    let profile = options
        .get("aws_profile")
        .map_or("default", String::as_str)
        .to_owned();
    let default_region = options.0.remove("aws_default_region");
    options.or("aws_region", default_region);
    let takes_keys = !options.has_any(KEYS) && !options.has_any(&ROLES[..1]);
    for (variable, default) in [
        ("aws_shared_credentials_file", ".aws/credentials"),
        ("aws_config_file", ".aws/config"),
    ] {
        let Some(path) = options
            .get(variable)
            .map(PathBuf::from)
            .or_else(|| in_home(access, default))
        else {
            continue;
        };
        for (name, value) in read_profile(&path, &profile)? {
            match name.as_str() {
                "aws_access_key_id" | "aws_secret_access_key" | "aws_session_token"
                    if takes_keys =>
                {
                    options.or(&name, Some(value));
                }
                "region" | "endpoint_url" | "ca_bundle" => {
                    options.or(&format!("aws_{name}"), Some(value))
                }
                _ => {}
            }
        }
    }
    let variables = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE";
    require(
        options.has_any(KEYS) || options.has_any(ROLES),
        access,
        variables,
    )?;
    let endpoints = ["aws_endpoint_url_s3", "aws_endpoint_url", "aws_endpoint"];
    let endpoint = endpoints
        .into_iter()
        .find_map(|name| options.get(name))
        .cloned();
    check_endpoint(endpoint.as_ref(), "AWS_ENDPOINT_URL")?;
    // TLS protects the body already, and its SHA-256 costs more CPU than the rest of an upload.
    let is_encrypted = endpoint.is_none_or(|url| url.starts_with("https"));
    options.or("aws_unsigned_payload", Some(is_encrypted.to_string()));
    // Not every compatible store has the bulk request.
    options.or("aws_disable_bulk_delete", Some("true"));
    Ok(options)
}

/// The keys of one section in a file of the AWS command line.
fn read_profile(path: &Path, profile: &str) -> Result<Vec<(String, String)>, String> {
    let unreadable =
        |error: &dyn std::fmt::Display| format!("cannot read {}: {error}", path.display());
    let file = RealDisk::new().open(path, OpenMode::Read);
    let bytes = file.and_then(|file| read_up_to(&*file, 0, PROFILE_BYTES_MAX));
    let bytes = bytes.map_err(|error| unreadable(&error))?;
    let text = chronik_io::text::decode_config(&bytes).map_err(|error| unreadable(&error))?;
    let (mut keys, mut is_wanted) = (Vec::new(), false);
    for line in text.lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            is_wanted = section.trim().trim_start_matches("profile ").trim() == profile;
        } else if let Some((name, value)) = line.split_once('=').filter(|_| is_wanted) {
            keys.push((name.trim().to_ascii_lowercase(), value.to_owned()));
        }
    }
    Ok(keys)
}

fn google(access: &Access) -> Result<Options, String> {
    let mut options = Options::of(access, "GOOGLE_")?;
    let default = in_home(
        access,
        ".config/gcloud/application_default_credentials.json",
    );
    options.or(
        "google_application_credentials",
        default.as_ref().and_then(|path| path.to_str()),
    );
    let is_found = options.has_any(&[
        &["google_application_credentials"],
        &["google_service_account"],
        &["google_service_account_path"],
        &["google_service_account_key"],
        &["google_bearer_token"],
    ]);
    require(is_found, access, "GOOGLE_APPLICATION_CREDENTIALS")?;
    check_endpoint(options.get("google_base_url"), "GOOGLE_BASE_URL")?;
    Ok(options)
}

fn azure(access: &Access) -> Result<Options, String> {
    let mut options = Options::of(access, "AZURE_")?;
    let connection = options
        .get("azure_storage_connection_string")
        .cloned()
        .unwrap_or_default();
    let part = |name: &str| {
        let mut pairs = connection
            .split(';')
            .filter_map(|pair| pair.split_once('='));
        (pairs.find(|pair| pair.0.trim().eq_ignore_ascii_case(name))).map(|pair| pair.1.to_owned())
    };
    // The names of the `az` command, and the parts of a connection string.
    for (name, variable, field) in [
        (
            "azure_storage_account_name",
            "azure_storage_account",
            "AccountName",
        ),
        (
            "azure_storage_account_key",
            "azure_storage_key",
            "AccountKey",
        ),
        (
            "azure_storage_endpoint",
            "azure_storage_service_endpoint",
            "BlobEndpoint",
        ),
        (
            "azure_storage_sas_token",
            "azure_storage_sas_key",
            "SharedAccessSignature",
        ),
    ] {
        let value = options.get(variable).cloned().or_else(|| part(field));
        options.or(name, value);
    }
    // A connection string with a signature names the account only in its endpoint.
    let endpoint = options
        .get("azure_storage_endpoint")
        .and_then(|url| chronik_http::Url::parse(url));
    let account = endpoint
        .as_ref()
        .and_then(|url| url.host().split_once(".blob."));
    options.or(
        "azure_storage_account_name",
        account.map(|(account, _)| account),
    );
    let Some(account) = options.get("azure_storage_account_name") else {
        return Err(
            "set AZURE_STORAGE_ACCOUNT, or AZURE_STORAGE_CONNECTION_STRING with an AccountName"
                .to_owned(),
        );
    };
    let endpoint = part("EndpointSuffix").map(|suffix| format!("https://{account}.blob.{suffix}"));
    options.or("azure_storage_endpoint", endpoint);
    check_endpoint(
        options.get("azure_storage_endpoint"),
        "AZURE_STORAGE_SERVICE_ENDPOINT",
    )?;
    let is_found = options.has_any(&[
        &["azure_storage_account_key"],
        &["azure_storage_access_key"],
        &["azure_storage_sas_token"],
        &["azure_storage_token"],
        &["azure_client_id", "azure_tenant_id", "azure_client_secret"],
        &[
            "azure_client_id",
            "azure_tenant_id",
            "azure_federated_token_file",
        ],
    ]);
    require(
        is_found,
        access,
        "AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN",
    )?;
    Ok(options)
}
