//! Turns the connection settings into a SASL login.

use chronik_client::{Sasl, ScramMechanism, Secret};

use super::super::Failure;
use super::super::output::printable;
use super::settings::{
    AWS_IAM, CLIENT_ID, DELEGATION, MECHANISM, PASSWORD, PASSWORD_FILE, PROTOCOL, Settings,
    TOKEN_SOURCES, USERNAME,
};
use super::{msk, oauth, secret};
use crate::usage;

const MECHANISMS: &str = "use SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER or AWS_MSK_IAM";

pub(super) fn login(settings: &Settings) -> Result<Sasl, Failure> {
    let is_client = settings.get(CLIENT_ID).is_some() && settings.get(USERNAME).is_none();
    let default = if is_client || settings.has_any(&TOKEN_SOURCES) {
        "OAUTHBEARER"
    } else {
        ScramMechanism::Sha512.name()
    };
    let mechanism = settings.get(MECHANISM).unwrap_or(default).to_uppercase();
    let is_delegation_token = settings.is_on(DELEGATION);
    if let Some(mechanism) = ScramMechanism::parse(&mechanism) {
        let (user, password) = credentials(settings)?;
        return Ok(Sasl::Scram {
            mechanism,
            user,
            password,
            is_delegation_token,
        });
    }
    let is_exposed = settings.get(PROTOCOL).is_none() && !settings.protocol()?.has_tls();
    match mechanism.as_str() {
        _ if is_delegation_token => Err(usage(
            "a delegation token needs SCRAM-SHA-256 or SCRAM-SHA-512",
        )),
        "PLAIN" | "OAUTHBEARER" | "AWS_MSK_IAM" if is_exposed => Err(usage(format!(
            "{mechanism} without TLS sends the secret unencrypted: pass --tls or --tls-ca FILE, or confirm with \
             --security-protocol SASL_PLAINTEXT"
        ))),
        "PLAIN" => credentials(settings).map(|(user, password)| Sasl::Plain { user, password }),
        "AWS_MSK_IAM" => msk::signer(settings).map(|signer| Sasl::AwsMskIam { signer }),
        "OAUTHBEARER" if settings.is_on(AWS_IAM) => {
            msk::signer(settings).map(|tokens| Sasl::OAuthBearer { tokens })
        }
        "OAUTHBEARER" => oauth::tokens(settings).map(|tokens| Sasl::OAuthBearer { tokens }),
        "GSSAPI" => Err(usage(format!(
            "Kerberos (GSSAPI) is not supported: {MECHANISMS}"
        ))),
        other => Err(usage(format!(
            "unknown SASL mechanism {other}: {MECHANISMS}"
        ))),
    }
}

/// Returns the user name and the password. Prompts for the password if the settings have none.
pub(crate) fn credentials(settings: &Settings) -> Result<(String, Secret), Failure> {
    let user = settings.get(USERNAME);
    let user = user.ok_or_else(|| {
        usage(
            "a SASL login needs --sasl-username NAME, or a username in sasl.jaas.config \
                                         of --command-config",
        )
    })?;
    let password = match secret::from_settings(settings, PASSWORD, PASSWORD_FILE)? {
        Some(password) => Some(password),
        None => secret::prompt(&format!("Password of {}: ", printable(user)))?,
    };
    let password = password.ok_or_else(|| {
        usage(format!(
            "no password for {user}: pass --sasl-password-file FILE or set CHRONIK_SASL_PASSWORD"
        ))
    })?;
    Ok((user.to_owned(), password))
}
