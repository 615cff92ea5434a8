//! Builds a bucket's client from the variables and files that each cloud's own tools read.
//!
//! The `object_store` crate would query the instance-metadata service whenever it finds no credentials, so this module
//! checks for credentials first.

mod aws;
mod encryption;
mod process;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_http::{Dialer, Proxies};
use chronik_io::fs::{Disk, OpenMode, RealDisk, read_up_to};
use chronik_io::store::{Bucket, Cloud};
use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;

use self::process::Process;
use crate::connector::Connector;
use crate::errors::SetupError;
use crate::trust::tls_config;
use crate::{Access, Client};

/// A few retries are enough, because the callers also retry failed requests, and report the failure while they retry.
const RETRIES_MAX: usize = 3;
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: usize = 4 << 20;
/// The options whose value is a file path. This module checks that the files exist, because the error from
/// `object_store` would include the value, and a user may have set the value to the file's secret content instead of
/// its path.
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

/// The environment variables of one cloud, keyed by their lower-case names, as `object_store` expects.
#[derive(Default)]
struct Options(BTreeMap<String, String>);

impl Options {
    fn named(access: &Access, prefix: &str) -> Self {
        let mut options = Self::default();
        for (name, value) in access
            .variables
            .iter()
            .filter(|variable| variable.0.starts_with(prefix))
        {
            options.or(&name.to_ascii_lowercase(), Some(value));
        }
        options
    }

    /// Like [`Self::named`], but fails if an option names a file that does not exist.
    fn of(access: &Access, prefix: &str) -> Result<Self, String> {
        let options = Self::named(access, prefix);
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

    /// Rejects values that are invalid in a header or a host name, because `object_store` panics on them.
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
                "{} contains an invalid character",
                name.to_ascii_uppercase()
            ))
        })
    }

    fn get(&self, name: &str) -> Option<&String> {
        self.0.get(name)
    }

    /// Sets an option unless it is already set. The value is trimmed, because a secret that was created with `echo`
    /// ends in a line break.
    fn or(&mut self, name: &str, value: Option<impl AsRef<str>>) {
        let value = value.map(|value| value.as_ref().trim().to_owned());
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            self.0.entry(name.to_owned()).or_insert(value);
        }
    }

    /// Whether all options are set in at least one of the `sets` of option names.
    fn has_any(&self, sets: &[&[&str]]) -> bool {
        sets.iter()
            .any(|names| names.iter().all(|name| self.0.contains_key(*name)))
    }

    fn known<K: std::str::FromStr>(self) -> impl Iterator<Item = (K, String)> {
        self.0
            .into_iter()
            .filter_map(|(name, value)| Some((name.parse().ok()?, value)))
    }
}

fn in_home(access: &Access, path: &str) -> Option<PathBuf> {
    let path = Path::new(access.variables.get("HOME")?).join(path);
    path.exists().then_some(path)
}

fn retry() -> RetryConfig {
    RetryConfig {
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIME_MAX,
        ..RetryConfig::default()
    }
}

fn connector(options: &Options, access: &Access) -> Result<Connector, String> {
    options.check()?;
    let dialer = Dialer {
        tls: Some(tls_config(options.get("aws_ca_bundle"))?.into()),
        proxies: Proxies::of(&access.variables),
    };
    Ok(Connector::new(dialer, access.allows_instance_credentials))
}

/// Returns the client for an S3 bucket, and the region if a region is set.
pub(crate) fn s3(name: &str, access: &Access) -> Result<(AmazonS3, Option<String>), SetupError> {
    let mut options = aws::options(access)?;
    let mut builder = AmazonS3Builder::new();
    builder = builder.with_http_connector(connector(&options, access)?);
    if let Some(command) = options.0.remove(aws::PROCESS_OPTION) {
        builder = builder.with_credentials(Arc::new(Process::new(&command)?));
    }
    let region = options.get("aws_region").cloned();
    let builder = options.known().fold(builder, |builder, (key, value)| {
        builder.with_config(key, value)
    });
    let built = builder.with_bucket_name(name).with_retry(retry()).build();
    Ok((built.map_err(|error| error.to_string())?, region))
}

pub(crate) fn client(bucket: &Bucket, access: &Access) -> Result<Client, SetupError> {
    encryption::check(bucket.cloud, &Options::named(access, "AWS_"))?;
    let built: object_store::Result<Client> = match bucket.cloud {
        Cloud::S3 => Ok(Arc::new(s3(&bucket.name, access)?.0)),
        Cloud::Google => {
            let options = google(access)?;
            let builder =
                GoogleCloudStorageBuilder::new().with_http_connector(connector(&options, access)?);
            let builder = options.known().fold(builder, |builder, (key, value)| {
                builder.with_config(key, value)
            });
            let built = builder
                .with_bucket_name(&bucket.name)
                .with_retry(retry())
                .build();
            built.map(|client| Arc::new(client) as _)
        }
        Cloud::Azure => {
            let options = azure(access)?;
            let builder =
                MicrosoftAzureBuilder::new().with_http_connector(connector(&options, access)?);
            let builder = options.known().fold(builder, |builder, (key, value)| {
                builder.with_config(key, value)
            });
            let built = builder
                .with_container_name(&bucket.name)
                .with_retry(retry())
                .build();
            built.map(|client| Arc::new(client) as _)
        }
    };
    Ok(built.map_err(|error| error.to_string())?)
}

fn require(is_found: bool, access: &Access, variables: &'static str) -> Result<(), SetupError> {
    if is_found || access.allows_instance_credentials {
        Ok(())
    } else {
        Err(SetupError::NoCredentials { variables })
    }
}

/// Rejects an endpoint that is not a URL, because `object_store` panics on some such endpoints.
fn check_endpoint(endpoint: Option<&String>, variable: &str) -> Result<(), String> {
    if endpoint.is_none_or(|url| chronik_http::Url::parse(url).is_some()) {
        Ok(())
    } else {
        Err(format!(
            "{variable} must be a URL with http:// or https://, and without a user"
        ))
    }
}

pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    let unreadable =
        |error: &dyn std::fmt::Display| format!("cannot read {}: {error}", path.display());
    let file = RealDisk::new().open(path, OpenMode::Read);
    let bytes = file.and_then(|file| read_up_to(&*file, 0, FILE_BYTES_MAX));
    let bytes = bytes.map_err(|error| unreadable(&error))?;
    chronik_io::text::decode_config(&bytes).map_err(|error| unreadable(&error))
}

/// Rejects unsupported types of Google credentials. `object_store` would only report a missing field.
fn check_google_type(text: &str, variable: &str) -> Result<(), String> {
    let json = serde_json::from_str::<serde_json::Value>(text).unwrap_or_default();
    match json["type"].as_str() {
        None | Some("service_account" | "authorized_user") => Ok(()),
        Some(other) => Err(format!(
            "{} has credentials of the type {:.60}, which is not supported; use the key of a service account, or on \
             GKE and Compute Engine chronik.remote.instance.credentials=true",
            variable.to_ascii_uppercase(),
            other.escape_debug().to_string()
        )),
    }
}

fn google(access: &Access) -> Result<Options, SetupError> {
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
    for name in FILE_OPTIONS
        .into_iter()
        .filter(|option| option.starts_with("google"))
    {
        if let Some(path) = options.get(name) {
            check_google_type(&read_text(Path::new(path))?, name)?;
        }
    }
    if let Some(key) = options.get("google_service_account_key") {
        check_google_type(key, "google_service_account_key")?;
    }
    check_endpoint(options.get("google_base_url"), "GOOGLE_BASE_URL")?;
    Ok(options)
}

/// Fills in the options that are given under other names or in a connection string. Returns the account name.
fn complete_azure(options: &mut Options) -> Result<String, String> {
    let connection = options
        .get("azure_storage_connection_string")
        .cloned()
        .unwrap_or_default();
    let part = |name: &str| {
        let mut pairs = connection
            .split(';')
            .filter_map(|pair| pair.split_once('='));
        pairs
            .find(|pair| pair.0.trim().eq_ignore_ascii_case(name))
            .map(|pair| pair.1.to_owned())
    };
    // Each entry has an option, its variable name in the `az` command, and its field in a connection string.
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
    // A connection string with a shared access signature names the account only in its endpoint.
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
    let Some(account) = options.get("azure_storage_account_name").cloned() else {
        return Err(
            "set AZURE_STORAGE_ACCOUNT, or AZURE_STORAGE_CONNECTION_STRING with an AccountName"
                .to_owned(),
        );
    };
    let endpoint = part("EndpointSuffix").map(|suffix| format!("https://{account}.blob.{suffix}"));
    options.or("azure_storage_endpoint", endpoint);
    Ok(account)
}

/// Returns the account's host name for Data Lake Storage, without reading any file.
pub(crate) fn azure_dfs_host(access: &Access) -> Option<String> {
    let mut options = Options::named(access, "AZURE_");
    let account = complete_azure(&mut options).ok()?;
    let endpoint = options
        .get("azure_storage_endpoint")
        .and_then(|url| chronik_http::Url::parse(url));
    let cloud = endpoint
        .as_ref()
        .and_then(|url| url.host().split_once(".blob.core."));
    Some(format!(
        "{account}.dfs.core.{}",
        cloud.map_or("windows.net", |(_, cloud)| cloud)
    ))
}

fn azure(access: &Access) -> Result<Options, SetupError> {
    let mut options = Options::of(access, "AZURE_")?;
    complete_azure(&mut options)?;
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
