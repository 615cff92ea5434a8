//! `chronik login` and `chronik logout`: obtain and delete a user's OAuth tokens, which are stored with a profile.

mod device_flow;

use std::fmt::Display;

use chronik_client::{ClientError, ClientOptions, SecurityError, TokenSource};
use chronik_http::oidc::{Dialect, ProviderError};
use chronik_types::words::shell_word;
use chronik_types::{Groups, Principal};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use crate::args::{arg_of, args_of, parsed};
use crate::connection::Target;
use crate::connection::oauth::endpoint::unverified_claims;
use crate::connection::oauth::saved_login::SavedLogin;
use crate::connection::profiles::Profiles;
use crate::connection::settings::{
    self, LOGIN_AUDIENCE, LOGIN_ISSUER, LOGIN_TOKENS, SCOPE, Settings,
};
use crate::connection::{PROFILE, is_on_command_line};
use crate::output::{self, json_flag, note, printable};
use crate::{Failure, Outcome, cluster, failure, usage};

const NOTES: &str = "\
The cluster needs a listener with OAUTHBEARER. The profile saves the options, so a later login needs none.
The first profile becomes the default one. Commands refresh the tokens, which only you can read.
Example: chronik login --issuer https://id.example/realms/acme --bootstrap kafka.example:9092 --tls";

const OPAQUE: &str =
    "the provider's access tokens are opaque, and a listener can verify only a JWT";

#[derive(clap::Args)]
struct Options {
    /// Issuer URL of the provider
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// Audience to request, for a provider that takes this parameter
    #[arg(long, value_name = "NAME")]
    audience: Option<String>,
    /// Only print a current access token of the saved login, for another client
    #[arg(long, conflicts_with_all = ["issuer", "audience"])]
    print_token: bool,
}

#[derive(clap::Args)]
struct ProfileFlag {
    /// Profile of the login [default: the default profile, or else `default`]
    #[arg(long, value_name = "NAME", env = "CHRONIK_PROFILE")]
    profile: Option<String>,
}

pub(crate) fn commands() -> [Command; 2] {
    let profile = arg_of::<ProfileFlag>();
    let bootstrap = cluster::bootstrap().default_value(None::<&str>);
    let saved = std::iter::once(bootstrap).chain(settings::login_options());
    [
        Command::new("login")
            .about("Log in at an OpenID Connect provider, and keep the tokens with a profile")
            .after_help(NOTES)
            .args(args_of::<Options>())
            .args([profile.clone(), json_flag()])
            .args(saved.map(|option| option.env(None::<&str>).conflicts_with("print_token"))),
        Command::new("logout")
            .about("Delete and revoke the tokens of `chronik login`")
            .args([profile, json_flag()]),
    ]
}

pub(crate) async fn log_in(args: &ArgMatches) -> Outcome {
    let (name, profile) = chosen_profile(args)?;
    if parsed::<Options>(args).print_token {
        let token = SavedLogin::of(&profile)?
            .token()
            .await
            .map_err(|error| failure(error.message))?;
        output::make_private();
        return output::result(
            args,
            &json!({ "access_token": token.expose() }),
            token.expose(),
        );
    }
    let profile = with_options(&name, profile, args)?;
    // Validate the settings first, so that a mistake is reported before the user logs in with the browser.
    let login = SavedLogin::of(&profile)?;
    let target = Target::of_profile(profile.clone())?;
    if target.security.sasl.is_none() {
        return Err(usage(
            "a login needs --security-protocol SASL_SSL or SASL_PLAINTEXT",
        ));
    }
    let provider = login.provider().await.map_err(explain)?;
    if provider.dialect() == Dialect::Google {
        return Err(failure(format!(
            "{OPAQUE}. With Google, use the console, or a password or a certificate"
        )));
    }
    let scope = provider.scope(profile.get(SCOPE));
    let mut wanted = vec![("scope", scope.as_str())];
    wanted.extend(
        profile
            .get(LOGIN_AUDIENCE)
            .map(|audience| ("audience", audience)),
    );
    let response = device_flow::run(&provider, login.registration(), &wanted)
        .await
        .map_err(explain)?;
    let tokens = login.tokens_in(&response).map_err(explain)?;
    let Some(claims) = unverified_claims(&tokens.access_token) else {
        return Err(failure(format!(
            "{OPAQUE}; nothing was saved. Some providers issue a JWT with --audience, with --sasl-scope, or by a \
             setting of the client"
        )));
    };
    let lock = login.file.lock().await.map_err(failure)?;
    login.file.write(&tokens)?;
    let is_default = save_profile(&name, profile)?;
    drop(lock);
    if tokens.refresh_token.is_none() {
        note(
            "chronik: warning: the provider issued no refresh token, so this login ends with its access token; try \
             --sasl-scope offline_access",
        );
    }
    let client = target
        .connect(ClientOptions::default())
        .await
        .map_err(|error| {
            explain(format!(
                "the login is saved, but connecting with it failed: {}",
                connection_problem(&error, &claims)
            ))
        })?;
    let principal = client.own_principal().await.ok().flatten();
    note(&printable(&describe(
        principal.as_ref(),
        login.registration().id,
    )));
    let groups = principal
        .as_ref()
        .map(Principal::groups)
        .filter(|groups| **groups != Groups::Unknown);
    let user = ["preferred_username", "email", "sub"]
        .into_iter()
        .find_map(|claim| claims[claim].as_str());
    let usage = if is_default {
        format!("commands use it through the default profile, {name}")
    } else {
        format!("use it with --profile {}", shell_word(&name))
    };
    let text = format!(
        "logged in{}; {usage}",
        user.map(|user| format!(" as {user}")).unwrap_or_default()
    );
    output::result(
        args,
        &json!({
            "profile": name,
            "user": user,
            "principal": principal.as_ref().map(Principal::as_str),
            "groups": groups.map(|groups| Vec::from_iter(groups.names()))
        }),
        &printable(&text),
    )
}

pub(crate) async fn log_out(args: &ArgMatches) -> Outcome {
    let (name, profile) = chosen_profile(args)?;
    if profile.get(LOGIN_ISSUER).is_none() {
        return Err(usage(format!(
            "profile {name} has no login of `chronik login`"
        )));
    }
    let login = SavedLogin::of(&profile)?;
    let lock = login.file.lock().await.map_err(failure)?;
    let refresh_token = login.read().ok().and_then(|tokens| tokens.refresh_token);
    let existed = login.file.delete()?;
    drop(lock);
    let mut is_revoked = false;
    if let Some(token) = refresh_token {
        match revoke(&login, &token).await {
            Ok(()) => is_revoked = true,
            Err(error) => note(&format!(
                "chronik: warning: the refresh token is deleted, but not revoked: {}",
                printable(&error.to_string())
            )),
        }
    }
    let text = if existed {
        format!("logged out of profile {name}")
    } else {
        format!("profile {name} was not logged in")
    };
    output::result(
        args,
        &json!({ "profile": name, "deleted": existed, "revoked": is_revoked }),
        &text,
    )
}

fn describe(principal: Option<&Principal>, client_id: &str) -> String {
    let Some(principal) = principal else {
        return "note: the broker does not say which principal and groups it sees".to_owned();
    };
    let groups = match principal.groups() {
        Groups::Unknown => {
            "without a groups claim, so with the DENY of every group and the ALLOW of none"
                .to_owned()
        }
        groups if groups.principals().is_empty() => "in no group".to_owned(),
        groups => format!("in {}", groups.principals().join(", ")),
    };
    let advice = (!principal.is_oidc()).then(|| {
        format!("; for a single sign-on, the nodes need chronik.oidc.cli.client.id={client_id}")
    });
    format!(
        "the cluster sees {principal}, {groups}{}",
        advice.unwrap_or_default()
    )
}

fn connection_problem(error: &ClientError, claims: &Value) -> String {
    match error.root() {
        ClientError::Security {
            error: SecurityError::MechanismNotEnabled { .. },
            ..
        } => "the listener lacks OAUTHBEARER in sasl.enabled.mechanisms".to_owned(),
        ClientError::Security {
            error: SecurityError::LoginRejected { .. },
            ..
        } => format!(
            "the broker refuses the token, which has the issuer {} and the audience {}; its log says why",
            claims["iss"], claims["aud"]
        ),
        _ => cluster::words(error),
    }
}

/// Revokes a refresh token (RFC 7009).
async fn revoke(login: &SavedLogin, token: &str) -> Result<(), ProviderError> {
    let provider = login.provider().await?;
    let fields = [("token", token), ("token_type_hint", "refresh_token")];
    provider
        .post("revocation_endpoint", login.registration(), &fields)
        .await
        .map(drop)
}

/// Returns the name of the selected profile, and its settings, which are empty if it does not exist yet.
fn chosen_profile(args: &ArgMatches) -> Result<(String, Settings), Failure> {
    let ProfileFlag { profile } = parsed(args);
    let mut file = Profiles::load()?;
    let named = profile.as_ref().filter(|name| !name.is_empty()).cloned();
    let name = named
        .or(file.default)
        .unwrap_or_else(|| "default".to_owned());
    let profile = file.profiles.remove(&name).unwrap_or_default();
    Ok((name, profile))
}

fn with_options(name: &str, mut profile: Settings, args: &ArgMatches) -> Result<Settings, Failure> {
    let options: Options = parsed(args);
    let mut given = Settings::given(args, ValueSource::CommandLine)?;
    let named = given.addresses();
    let own = profile.addresses();
    let is_other_cluster =
        !named.is_empty() && !own.is_empty() && !named.iter().any(|address| own.contains(address));
    if profile.has_other_login() {
        return Err(usage(format!(
            "profile {name} has another kind of login; name a new profile with --profile NAME"
        )));
    }
    if is_other_cluster && !is_on_command_line(args, PROFILE) {
        return Err(usage(format!(
            "profile {name} has other brokers; name a new profile with --profile NAME, or pass --profile {} to \
             replace them",
            shell_word(name)
        )));
    }
    let issuer = options
        .issuer
        .as_ref()
        .map(|url| url.trim())
        .or_else(|| profile.get(LOGIN_ISSUER));
    let issuer = issuer.ok_or_else(|| {
        usage(format!(
            "the first login of profile {name} needs --issuer URL"
        ))
    })?;
    given.set(LOGIN_ISSUER, issuer);
    given.set(LOGIN_TOKENS, name);
    if let Some(audience) = &options.audience {
        given.set(LOGIN_AUDIENCE, audience);
    }
    given.make_paths_absolute();
    profile.overlay(given);
    Ok(profile)
}

/// Saves the profile, and returns whether it is the default profile. The file is read again, because it may have
/// changed during a login, which can take minutes.
fn save_profile(name: &str, profile: Settings) -> Result<bool, Failure> {
    let mut file = Profiles::load()?;
    if file.profiles.is_empty() {
        file.default = Some(name.to_owned());
    }
    file.profiles.insert(name.to_owned(), profile);
    file.save()?;
    Ok(file.default.as_deref() == Some(name))
}

/// Converts an error to a failure. Its text is escaped for the terminal, because it may come from the provider.
fn explain(error: impl Display) -> Failure {
    failure(printable(&error.to_string()))
}
