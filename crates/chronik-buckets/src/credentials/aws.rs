//! The options for S3, from the variables and profiles of the AWS command line.
//!
//! Invariant: an unusable profile is an error, and never causes a fallback to another identity.

use std::path::{Path, PathBuf};

use chronik_http::Url;
use chronik_types::words::shell_word;

use super::{Options, check_endpoint, in_home, read_text, require};
use crate::Access;
use crate::errors::SetupError;

/// The option that holds the profile's `credential_process`. No environment variable has this name.
pub(super) const PROCESS_OPTION: &str = "credential_process";
const KEYS: &[&[&str]] = &[&["aws_access_key_id"], &["aws_secret_access_key"]];
const WEB_IDENTITY: &[&[&str]] = &[&["aws_web_identity_token_file", "aws_role_arn"]];
const OTHER_SOURCES: &[&[&str]] = &[
    &[PROCESS_OPTION],
    &["aws_container_credentials_relative_uri"],
    &[
        "aws_container_credentials_full_uri",
        "aws_container_authorization_token_file",
    ],
];

pub(super) fn options(access: &Access) -> Result<Options, SetupError> {
    let mut options = Options::of(access, "AWS_")?;
    let default_region = options.0.remove("aws_default_region");
    options.or("aws_region", default_region);
    add_profile(&mut options, access)?;
    let variables = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE";
    let is_found = [KEYS, WEB_IDENTITY, OTHER_SOURCES]
        .into_iter()
        .any(|sets| options.has_any(sets));
    require(is_found, access, variables)?;
    let endpoints = ["aws_endpoint_url_s3", "aws_endpoint_url", "aws_endpoint"];
    let endpoint = endpoints
        .into_iter()
        .find_map(|name| options.get(name))
        .cloned();
    check_endpoint(endpoint.as_ref(), "AWS_ENDPOINT_URL")?;
    if options.has_any(WEB_IDENTITY) && !options.has_any(KEYS) {
        choose_token_service(&mut options, endpoint.as_deref())?;
    }
    // Over HTTPS, the body is not signed. TLS already protects the body, and computing its SHA-256 costs more CPU than
    // the rest of an upload.
    let is_encrypted = endpoint.is_none_or(|url| url.starts_with("https"));
    options.or("aws_unsigned_payload", Some(is_encrypted.to_string()));
    // Not every S3-compatible store supports bulk deletes.
    options.or("aws_disable_bulk_delete", Some("true"));
    Ok(options)
}

/// Chooses the STS endpoint for a web identity token. By default, `object_store` would send the token to Amazon even if
/// the store is not Amazon's.
fn choose_token_service(options: &mut Options, endpoint: Option<&str>) -> Result<(), String> {
    const STS: &str = "aws_endpoint_url_sts";
    let is_amazons = |url: Url| {
        let domains = [".amazonaws.com", ".amazonaws.com.cn"];
        domains.iter().any(|domain| url.host().ends_with(domain))
    };
    if endpoint
        .and_then(Url::parse)
        .is_some_and(|url| !is_amazons(url))
    {
        // As in AWS's own tools, `AWS_ENDPOINT_URL` applies to all services.
        let common = options
            .get("aws_endpoint_url")
            .or_else(|| options.get("aws_endpoint"))
            .cloned();
        options.or(STS, common);
        if options.get(STS).is_none() {
            return Err("AWS_WEB_IDENTITY_TOKEN_FILE with AWS_ENDPOINT_URL_S3: set AWS_ENDPOINT_URL_STS to the \
                        service that is to get the token".to_owned());
        }
    }
    check_endpoint(options.get(STS), "AWS_ENDPOINT_URL_STS")
}

/// Adds the options of the AWS profile. Environment variables take precedence over the profile.
fn add_profile(options: &mut Options, access: &Access) -> Result<(), String> {
    let named = options
        .get("aws_profile")
        .or_else(|| options.get("aws_default_profile"))
        .cloned();
    let name = named.as_deref().unwrap_or("default");
    let mut profile = Options::default();
    let mut files = Vec::new();
    let mut exists = false;
    for (variable, default) in [
        ("aws_shared_credentials_file", ".aws/credentials"),
        ("aws_config_file", ".aws/config"),
    ] {
        if let Some(path) = options
            .get(variable)
            .map(PathBuf::from)
            .or_else(|| in_home(access, default))
        {
            exists |= read_profile(&path, name, &mut profile)?;
            files.push(path.display().to_string());
        }
    }
    for key in ["region", "endpoint_url", "ca_bundle"] {
        options.or(&format!("aws_{key}"), profile.get(key));
    }
    if options.has_any(KEYS) || options.has_any(WEB_IDENTITY) {
        return Ok(());
    }
    if named.is_some() && !exists {
        return Err(if files.is_empty() {
            format!(
                "AWS_PROFILE: the profile {name:?} is unknown, because there is neither ~/.aws/config nor \
                 ~/.aws/credentials"
            )
        } else {
            format!(
                "AWS_PROFILE: the profile {name:?} is not in {}",
                files.join(" or ")
            )
        });
    }
    let refuse = |needs: &str| {
        Err(format!(
            "the AWS profile {name:?} needs {needs}, which is not supported; use another profile with \
             `credential_process = aws configure export-credentials --profile {}`",
            shell_word(name)
        ))
    };
    if profile.has_any(&[&["role_arn", "web_identity_token_file"]]) {
        for key in ["role_arn", "web_identity_token_file", "role_session_name"] {
            options.or(&format!("aws_{key}"), profile.get(key));
        }
    } else if profile.has_any(&[
        &["role_arn", "source_profile"],
        &["role_arn", "credential_source"],
    ]) {
        return refuse("a role (role_arn)");
    } else if profile.has_any(KEYS) {
        for key in [
            "aws_access_key_id",
            "aws_secret_access_key",
            "aws_session_token",
        ] {
            options.or(key, profile.get(key));
        }
    } else if let Some(command) = profile.get(PROCESS_OPTION) {
        options.or(PROCESS_OPTION, Some(command));
    } else if profile.has_any(&[
        &["sso_session"],
        &["sso_start_url"],
        &["sso_account_id"],
        &["login_session"],
    ]) {
        return refuse("an SSO login");
    } else if profile.has_any(&[&["role_arn"]]) {
        return refuse("a role (role_arn)");
    } else if named.is_some()
        && !options.has_any(OTHER_SOURCES)
        && !access.allows_instance_credentials
    {
        return Err(format!(
            "the AWS profile {name:?} has neither aws_access_key_id nor credential_process"
        ));
    }
    Ok(())
}

/// Adds the keys of one profile in a configuration file of the AWS command line. Returns whether the file has that
/// profile.
fn read_profile(path: &Path, profile: &str, keys: &mut Options) -> Result<bool, String> {
    let mut exists = false;
    let mut is_wanted = false;
    for line in read_text(path)?.lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_wanted = section.trim().trim_start_matches("profile ").trim() == profile;
            exists |= is_wanted;
        } else if let Some((name, value)) = line.split_once('=').filter(|_| is_wanted) {
            keys.or(&name.trim().to_ascii_lowercase(), Some(value));
        }
    }
    Ok(exists)
}
