//! `chronik user create|set-password|list|delete`: the users that log in with SCRAM or PLAIN.
//!
//! Out of scope: a flag with the password itself, because other users can read a command line.

mod client_settings;
mod secret_file;
mod token;

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::path::PathBuf;

use chronik_access::{
    RemovedRights, check_deletion, check_new_user, delete_credentials, remove_rights,
};
use chronik_client::{Client, ClientOptions, Sasl, ScramCredentials, ScramMechanism, Secret};
use chronik_controller::acl::{Acl, PatternType, Permission, ResourceType, WILDCARD};
use chronik_security::sasl::keys;
use chronik_types::words::{counted, shell_word, some_of};
use chronik_types::{ErrorCode, Principal};
use clap::{ArgMatches, Command, value_parser};

use self::client_settings::{ClientSettings, Format};
use self::secret_file::SecretFile;
use super::cluster::{self, explain};
use super::connection::{registry, secret};
use super::output::{self, printable, table};
use super::{Failure, Outcome};
use crate::args::{arg_of, args_of, given, parsed, parsed_or_default};
use crate::confirm::yes_flag;
use crate::connection::Target;
use crate::{acl, failure, guard, json, usage};

const PASSWORD_VARIABLE: &str = "CHRONIK_NEW_PASSWORD";
const ITERATIONS: i32 = 4096;

#[derive(clap::Args)]
struct DeleteOptions {
    /// Succeed if the user does not exist
    #[arg(long)]
    if_exists: bool,
}

#[derive(clap::Args)]
struct SetPasswordOptions {
    /// Also close the connections that have logged in with the old password, and remove the user's delegation tokens
    #[arg(long, conflicts_with = "mechanism")]
    disconnect: bool,
}

#[derive(clap::Args)]
struct CreateOptions {
    /// Succeed without a change if the user exists
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(clap::Args, Default)]
struct PasswordOptions {
    /// File with the new password, or /dev/stdin [default: CHRONIK_NEW_PASSWORD, or a prompt]
    #[arg(long, value_name = "FILE")]
    password_file: Option<String>,
    /// Iterations of the password hash [default: 4096, or the credential's current number]
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(4096..=16384))]
    iterations: Option<i32>,
    /// Generate a random password, and print it
    #[arg(long, conflicts_with = "password_file")]
    generate_password: bool,
    /// Print the settings with which this client connects; generates the password unless one is given
    #[arg(long, value_name = "CLIENT", ignore_case = true)]
    print: Option<Format>,
    /// Write the settings or the generated password to this file, which only you can read
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

#[derive(clap::Args)]
struct MechanismFlag {
    #[arg(long, value_name = "MECHANISM", ignore_case = true)]
    #[arg(value_parser = ScramMechanism::ALL.map(ScramMechanism::name))]
    mechanism: Vec<String>,
}

#[derive(clap::Args)]
struct NameArg {
    /// User name
    #[arg(value_name = "NAME", value_parser = parse_name)]
    name: String,
}

pub(crate) fn command() -> Command {
    let name = arg_of::<NameArg>();
    let mechanism = |help| arg_of::<MechanismFlag>().help(help);
    let password = args_of::<PasswordOptions>();
    let commands = [
        acl::with_usual_rights(Command::new("create"))
            .about("Create a user with a password, grant it the usual rights, and print its client's settings")
            .after_help(
                "Example: chronik user create shop --producer --consumer --topic orders --group shop --print python",
            )
            .arg(&name)
            .args(&password)
            .arg(mechanism("Credential to create [default: both]"))
            .args(args_of::<CreateOptions>()),
        Command::new("set-password")
            .about("Change the password of a user")
            .arg(&name)
            .args(&password)
            .arg(mechanism(
                "Credential to set [default: those that the user has]",
            ))
            .args(args_of::<SetPasswordOptions>()),
        Command::new("list").about("List the users and their SCRAM mechanisms"),
        Command::new("delete")
            .about("Delete a user, with its ALLOW ACLs and quotas")
            .arg(&name)
            .arg(mechanism("Delete only this credential, and keep the ACLs and quotas"))
            .arg(yes_flag())
            .args(args_of::<DeleteOptions>()),
    ];
    Command::new("user")
        .about("Create and delete users, change passwords and manage delegation tokens")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(commands.map(cluster::with_json_and_bootstrap))
        .subcommand(token::command())
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand() {
        Some(("create", args)) => cluster::run(create(args)),
        Some(("set-password", args)) => cluster::run(set_password(args)),
        Some(("list", args)) => cluster::run(list(args)),
        Some(("delete", args)) => cluster::run(delete(args)),
        Some(("token", args)) => cluster::run(token::run(args)),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

/// Parses a user name, and strips the prefix of a principal such as `User:alice`, because a user literally named
/// `User:alice` is never intended.
pub(crate) fn parse_name(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("the name is empty"),
        name => Ok(name.to_owned()),
    }
}

/// A password that a command sets.
struct NewPassword {
    secret: Secret,
    is_generated: bool,
}

/// The JSON output of a command that has set a password.
#[derive(serde::Serialize)]
struct WithPassword<'a> {
    #[serde(flatten)]
    user: json::User<'a>,
    /// The password, only if it was generated.
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<&'a str>,
}

/// The user that a command names.
struct User {
    target: Target,
    client: Client,
    name: String,
    /// The user's credentials. Empty if the user does not exist.
    credentials: ScramCredentials,
    /// The URLs of the schema registry, for `--print`.
    registries: Vec<String>,
}

impl User {
    async fn find(args: &ArgMatches) -> Result<Self, Failure> {
        let name = parsed::<NameArg>(args).name;
        let target = cluster::target(args)?;
        let prints = parsed_or_default::<PasswordOptions>(args).print.is_some();
        if prints && target.security.sasl.is_none() {
            return Err(usage(
                "--print describes this command's own connection, so log in on a listener with SASL",
            ));
        }
        let client = cluster::connect_to(&target, ClientOptions::default()).await?;
        let credentials = client.users().await.map_err(explain)?.remove(&name);
        // This connects again, so it comes before a change of the command's own password.
        let registries = if prints {
            registry::urls_for_kafka_login(&target).await
        } else {
            Vec::new()
        };
        Ok(Self {
            registries,
            target,
            client,
            name,
            credentials: credentials.unwrap_or_default(),
        })
    }

    fn missing(&self) -> Failure {
        let name = &self.name;
        failure(format!(
            "user {name} does not exist: `chronik user list` lists the users"
        ))
    }

    /// Orders the mechanisms so that the credential used by this command's own login changes last, because a broker may
    /// close the connections that logged in with it.
    fn in_order(&self, mut mechanisms: Vec<ScramMechanism>) -> Vec<ScramMechanism> {
        let login = self.client.options().connection.security.sasl.as_ref();
        let own = login.map(|sasl| sasl.mechanism());
        mechanisms.sort_by_key(|mechanism| (Some(mechanism.name()) == own, *mechanism));
        mechanisms.dedup();
        mechanisms
    }

    /// Returns the mechanisms given with `--mechanism`, or else `default`.
    fn chosen(&self, args: &ArgMatches, default: Vec<ScramMechanism>) -> Vec<ScramMechanism> {
        let MechanismFlag { mechanism } = parsed(args);
        self.in_order(match given(&mechanism) {
            Some(names) => names
                .filter_map(|name| ScramMechanism::parse(name))
                .collect(),
            None => default,
        })
    }

    fn mechanisms(&self) -> Vec<ScramMechanism> {
        self.credentials.keys().copied().collect()
    }

    async fn set_password(
        &mut self,
        args: &ArgMatches,
        password: &Secret,
        default: Vec<ScramMechanism>,
    ) -> Outcome {
        let options: PasswordOptions = parsed(args);
        let had_both = self.credentials.len() > 1;
        let mut chosen = self.chosen(args, default);
        let login = self.client.options().connection.security.sasl.as_ref();
        // With a PLAIN login, change the SHA-512 credential first. If only PLAIN is enabled, the login is checked
        // against that credential, and changing the SHA-256 credential first would delete it.
        if login.is_some_and(|sasl| sasl.mechanism() == "PLAIN") && !self.credentials.is_empty() {
            chosen.reverse();
        }
        for &mechanism in &chosen {
            let current = self.credentials.get(&mechanism);
            let count = *options
                .iterations
                .as_ref()
                .or(current)
                .unwrap_or(&ITERATIONS);
            let iterations = NonZeroU32::new(count.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
            let set = self
                .client
                .set_credential(&self.name, mechanism, password, iterations);
            set.await.map_err(explain)?;
            self.credentials.insert(mechanism, count);
        }
        if had_both {
            self.restore(&chosen, password).await;
        }
        Ok(())
    }

    /// Recreates the credentials that a password change has deleted, if their mechanisms are in `chosen`. The broker
    /// deletes the credential of a disabled mechanism when a new password is set. Failures are ignored: the password
    /// has already changed, so this command's own login may no longer be valid.
    async fn restore(&mut self, chosen: &[ScramMechanism], password: &Secret) {
        let Ok(mut users) = self.client.users().await else {
            return;
        };
        let left = users.remove(&self.name).unwrap_or_default();
        for (mechanism, count) in self.credentials.clone() {
            if left.contains_key(&mechanism) {
                continue;
            }
            let iterations = NonZeroU32::new(count.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
            let is_restored = chosen.contains(&mechanism)
                && self
                    .client
                    .set_credential(&self.name, mechanism, password, iterations)
                    .await
                    .is_ok();
            if !is_restored {
                self.credentials.remove(&mechanism);
            }
        }
    }

    fn report(&self, args: &ArgMatches, is_changed: bool, text: &str) -> Outcome {
        let mut user = to_json(&self.name, &self.credentials);
        user.changed = Some(is_changed);
        output::result(args, &user, text)
    }

    /// Prints the result of a command that has set the password. If the password was generated or `--print` is given,
    /// standard output gets only the password or the settings, so that it can be saved to a file.
    fn report_password(
        &self,
        args: &ArgMatches,
        password: &NewPassword,
        file: Option<SecretFile>,
        text: &str,
    ) -> Outcome {
        let options: PasswordOptions = parsed(args);
        let settings = options.print.as_ref().map(|format| {
            let mechanisms = self.mechanisms();
            ClientSettings::of(
                &self.target,
                &self.client,
                &self.name,
                &mechanisms,
                &password.secret,
                &self.registries,
            )
            .text(*format)
        });
        let generated = password.is_generated.then(|| password.secret.expose());
        let printed = settings.as_deref().or(generated);
        if let (Some(file), Some(content)) = (file, printed) {
            match file.save(content) {
                Ok(path) => {
                    return self.report(
                        args,
                        true,
                        &format!("{text}, and wrote {}", path.display()),
                    );
                }
                Err(why) => output::note(&format!(
                    "chronik: warning: {why}; printing its content instead"
                )),
            }
        }
        if printed.is_some() {
            output::make_private();
            if !output::is_json(args) {
                output::note(text);
            }
        }
        let result = WithPassword {
            user: json::User {
                changed: Some(true),
                ..to_json(&self.name, &self.credentials)
            },
            password: generated,
            settings: settings.as_deref(),
        };
        output::document(args, &result, printed.unwrap_or(text))
    }

    /// Creates the ACLs, and warns of topics that do not exist. Returns the text that reports the rights.
    async fn grant(&self, acls: &[Acl]) -> Result<String, Failure> {
        if acls.is_empty() {
            return Ok(String::new());
        }
        let bindings: Vec<_> = acls.iter().map(Acl::binding).collect();
        match self.client.create_acls(&bindings).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
                return Err(failure(
                    "the cluster has no authorizer, so rights cannot be limited; no user was created",
                ));
            }
            created => created.map_err(explain)?,
        }
        let is_of_one_topic = |acl: &&Acl| {
            (acl.resource_type, acl.pattern_type) == (ResourceType::Topic, PatternType::Literal)
                && acl.name != WILDCARD
        };
        let granted = acls
            .iter()
            .filter(|acl| acl.permission == Permission::Allow);
        for topic in BTreeSet::from_iter(granted.filter(is_of_one_topic).map(|acl| &acl.name)) {
            if matches!(self.client.has_topic(topic).await, Ok(false)) {
                let topic = shell_word(topic);
                output::note(&format!(
                    "note: topic {topic} does not exist; `chronik topic create {topic}` creates it"
                ));
            }
        }
        Ok(format!(" with {}", counted(acls.len(), "ACL")))
    }

    /// Closes the connections that have logged in with the old password. If that is this command's own, the request
    /// needs a new connection.
    async fn disconnect(mut self, new: Secret) -> Outcome {
        if let Some(Sasl::Plain { user, password } | Sasl::Scram { user, password, .. }) =
            &mut self.target.security.sasl
            && *user == self.name
        {
            *password = new;
            self.client = cluster::connect_to(&self.target, ClientOptions::default()).await?;
        }
        self.client.disconnect_user(&self.name).await.map_err(|error| {
            failure(format!(
                "the connections of {} are still open; repeat the command with the new password: {}",
                self.name,
                cluster::words(&error)
            ))
        })?;
        output::note("closed the connections that had logged in with the old password");
        Ok(())
    }

    /// Warns of the other clients that are logged in with the user's old password.
    async fn warn_of_connected_clients(&self) {
        let principal = Principal::user(&self.name);
        let own_id = &self.client.options().connection.client_id;
        let mut clients = self.client.client_list(None).await.items;
        clients.retain(|client| {
            let identity = &client.identity;
            client.connections > 0
                && identity.principal == principal.as_str()
                && identity.client_id != *own_id
        });
        if !clients.is_empty() {
            output::note(&format!(
                "chronik: warning: these clients stay connected, which --disconnect prevents, and fail at their next \
                 login unless they get the new password: {}",
                some_of(clients.iter().map(|client| &client.identity))
            ));
        }
    }
}

async fn create(args: &ArgMatches) -> Outcome {
    let options: PasswordOptions = parsed(args);
    let NameArg { name } = parsed(args);
    let acls = acl::usual_rights(args, &name)?;
    let file = SecretFile::prepare(args)?;
    let mut user = User::find(args).await?;
    let name = user.name.clone();
    if !user.credentials.is_empty() {
        return if parsed::<CreateOptions>(args).if_not_exists {
            // Standard output may be a file of settings, which this text must not end up in.
            let text = format!("user {name} already exists");
            if options.print.is_some() || options.generate_password {
                output::note(&format!(
                    "{text}, so no password was set and none is printed"
                ));
                return if output::is_json(args) {
                    user.report(args, false, &text)
                } else {
                    Ok(())
                };
            }
            user.report(args, false, &text)
        } else {
            Err(failure(format!(
                "user {name} already exists: `chronik user set-password {}` changes the password",
                shell_word(&name)
            )))
        };
    }
    check_new_user(&name).map_err(usage)?;
    let password = new_password(&options, &name)?;
    // The rights come first: if they fail, the command can be repeated, and no generated password is lost.
    let rights = user.grant(&acls).await?;
    user.set_password(args, &password.secret, ScramMechanism::ALL.to_vec())
        .await?;
    user.report_password(
        args,
        &password,
        file,
        &format!("created user {name}{rights}"),
    )
}

async fn set_password(args: &ArgMatches) -> Outcome {
    let options: PasswordOptions = parsed(args);
    let file = SecretFile::prepare(args)?;
    let mut user = User::find(args).await?;
    if user.credentials.is_empty() {
        return Err(user.missing());
    }
    let changed = user.chosen(args, user.mechanisms());
    let password = new_password(&options, &user.name)?;
    // These come before the change, which may end this command's own login.
    let disconnects = parsed::<SetPasswordOptions>(args).disconnect;
    if disconnects {
        user.client
            .disable_protections(&[])
            .await
            .map_err(|error| {
                failure(format!(
                    "--disconnect is not possible, so nothing was changed: {}",
                    cluster::words(&error)
                ))
            })?;
    } else {
        user.warn_of_connected_clients().await;
    }
    user.set_password(args, &password.secret, user.mechanisms())
        .await?;
    for other in user.credentials.keys().filter(|of| !changed.contains(of)) {
        output::note(&format!(
            "chronik: warning: the {} credential keeps its password, which logs in wherever that mechanism is enabled",
            other.name()
        ));
    }
    user.report_password(
        args,
        &password,
        file,
        &format!("changed the password of {}", user.name),
    )?;
    if disconnects {
        user.disconnect(password.secret).await?;
    }
    Ok(())
}

async fn delete(args: &ArgMatches) -> Outcome {
    let mut user = User::find(args).await?;
    let name = user.name.clone();
    if user.credentials.is_empty() {
        return if parsed::<DeleteOptions>(args).if_exists {
            user.report(args, false, &format!("user {name} does not exist"))
        } else {
            Err(user.missing())
        };
    }
    let is_whole = parsed::<MechanismFlag>(args).mechanism.is_empty();
    let mut effect =
        format!("the clients that log in as {name} with this password are disconnected");
    if is_whole {
        let login = user.target.security.sasl.as_ref();
        check_deletion(&name, login.and_then(|sasl| sasl.user())).map_err(failure)?;
        effect += ", and its ALLOW ACLs and quotas are removed";
    }
    guard::ask(args, &effect, "delete it")?;
    let removed = if is_whole {
        remove_rights(&user.client, &name).await.map_err(explain)?
    } else {
        RemovedRights::default()
    };
    let chosen = user.chosen(args, user.mechanisms());
    delete_credentials(&user.client, &name, &chosen)
        .await
        .map_err(explain)?;
    user.credentials
        .retain(|mechanism, _| !chosen.contains(mechanism));
    if !user.credentials.is_empty()
        && let Ok(users) = user.client.users().await
        && !users.contains_key(&name)
    {
        user.credentials.clear();
    }
    let mut text = match user.credentials.keys().next() {
        Some(left) => format!("deleted the credential; user {name} keeps {}", left.name()),
        None => format!("deleted user {name}"),
    };
    if removed.acls + removed.quotas > 0 {
        text += &format!(
            ", {} and {}",
            counted(removed.acls, "ACL"),
            counted(removed.quotas, "quota")
        );
    }
    for warning in &removed.warnings {
        output::note(&format!("chronik: warning: {warning}"));
    }
    user.report(args, true, &text)
}

async fn list(args: &ArgMatches) -> Outcome {
    let client = cluster::connect(args).await?;
    let users = client.users().await.map_err(explain)?;
    let rows = users.iter().map(|(name, credentials)| {
        let names: Vec<_> = credentials
            .keys()
            .map(|mechanism| mechanism.name())
            .collect();
        vec![name.clone(), names.join(",")]
    });
    let text = if users.is_empty() {
        "no users; create one with `chronik user create NAME`".to_owned()
    } else {
        table(&["USER", "MECHANISMS"], &[], rows)
    };
    let users = users
        .iter()
        .map(|(name, credentials)| to_json(name, credentials));
    output::result(args, &users.collect::<Vec<_>>(), &text)
}

fn to_json<'a>(name: &'a str, credentials: &ScramCredentials) -> json::User<'a> {
    let credentials = credentials
        .iter()
        .map(|(mechanism, iterations)| json::Credential {
            mechanism: mechanism.name(),
            iterations: *iterations,
        });
    json::User {
        user: name,
        credentials: credentials.collect(),
        changed: None,
    }
}

fn new_password(options: &PasswordOptions, user: &str) -> Result<NewPassword, Failure> {
    let generated = || NewPassword {
        secret: Secret::new(&keys::random_text()),
        is_generated: true,
    };
    if options.generate_password {
        return Ok(generated());
    }
    let secret = match (
        options.password_file.as_ref(),
        secret::from_variable(PASSWORD_VARIABLE)?,
    ) {
        (Some(path), _) => secret::from_file(path)?,
        (None, Some(password)) => Secret::new(&password),
        (None, None) if options.print.is_some() => return Ok(generated()),
        (None, None) => prompt_twice(user)?,
    };
    if chronik_io::text::is_placeholder(secret.expose().as_bytes()) {
        return Err(usage(
            "the new password is an unexpanded placeholder such as ${NAME}; nothing was changed",
        ));
    }
    let is_trimmed = matches!(options.print.as_ref(), Some(Format::Librdkafka));
    if is_trimmed && secret.expose().trim() != secret.expose() {
        return Err(usage(
            "the new password begins or ends with a space, which librdkafka's files cannot hold; nothing was changed",
        ));
    }
    Ok(NewPassword {
        secret,
        is_generated: false,
    })
}

fn prompt_twice(user: &str) -> Result<Secret, Failure> {
    let Some(password) = secret::prompt(&format!("New password of {}: ", printable(user)))? else {
        return Err(usage(format!(
            "no new password: pass --password-file FILE or set {PASSWORD_VARIABLE}, or pass --generate-password"
        )));
    };
    if secret::prompt("Repeat it: ")?.as_ref() == Some(&password) {
        Ok(password)
    } else {
        Err(usage("the passwords differ; nothing was changed"))
    }
}
