//! `chronik profile set|use|list|delete`: named connection settings.

use super::connection::oauth::saved_login::TokenFile;
use chronik_registry_client::HttpTransport;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use serde_json::json;

use super::connection::profiles::Profiles;
use super::connection::settings::{self, PASSWORD, Settings, USERNAME};
use super::connection::{sasl, secret};
use super::output::{self, Output, json_flag, table};
use super::{Outcome, cluster};
use crate::args::{arg_of, args_of, parsed};
use crate::usage;

const NOTES: &str = "\
Profiles are saved in $XDG_CONFIG_HOME/chronik/profiles.toml (~/.config by default), which only you can read.
The default profile applies to commands that name no brokers, or only brokers of that profile.";

#[derive(clap::Args)]
struct UseOptions {
    /// Have no default profile
    #[arg(long, conflicts_with = "name")]
    none: bool,
}

#[derive(clap::Args)]
struct SetOptions {
    /// Make it the default profile
    #[arg(long = "use")]
    is_default: bool,
    /// Save the password itself, from --sasl-password-file, CHRONIK_SASL_PASSWORD or a prompt
    #[arg(long)]
    save_password: bool,
}

#[derive(clap::Args)]
struct NameArg {
    /// Name of the profile
    #[arg(value_name = "NAME", required = true)]
    name: Option<String>,
}

pub(crate) fn command() -> Command {
    let name = || arg_of::<NameArg>();
    let bootstrap = cluster::bootstrap().default_value(None::<&str>);
    let options = std::iter::once(bootstrap)
        .chain(settings::options())
        .chain(settings::registry_options());
    Command::new("profile")
        .about("Save connection settings under a name")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([
            Command::new("set")
                .about("Create a profile, or change the given settings of one")
                .after_help(NOTES)
                .arg(name())
                .args(args_of::<SetOptions>())
                .arg(json_flag())
                .args(options.map(|option| option.env(None::<&str>))),
            Command::new("use")
                .about("Choose the default profile")
                .arg(name().required(false).required_unless_present("none"))
                .args(args_of::<UseOptions>())
                .arg(json_flag()),
            Command::new("list")
                .about("List the profiles and their settings, without passwords")
                .arg(output::json_flag().help("Print one line of JSON instead of a table")),
            Command::new("delete")
                .about("Delete a profile")
                .args([name(), json_flag()]),
        ])
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let mut file = Profiles::load()?;
    let text = match args.subcommand() {
        Some(("list", args)) => return list(&file, output::is_json(args)),
        Some(("set", args)) => {
            let name = parsed::<NameArg>(args)
                .name
                .expect("clap requires the name");
            set(file.profiles.entry(name.clone()).or_default(), args)?;
            if parsed::<SetOptions>(args).is_default {
                file.default = Some(name.clone());
            }
            format!("saved profile {name}")
        }
        Some(("use", args)) => {
            file.default = parsed::<NameArg>(args).name;
            match &file.default {
                Some(name) => file
                    .get(name)
                    .map(|_| format!("the default profile is {name}"))?,
                None => "there is no default profile".to_owned(),
            }
        }
        Some(("delete", args)) => {
            let name = parsed::<NameArg>(args)
                .name
                .expect("clap requires the name");
            if let Some(tokens) = TokenFile::of(&file.get(&name)?)? {
                tokens.delete()?;
            }
            file.profiles.remove(&name);
            file.default.take_if(|default| *default == name);
            format!("deleted profile {name}")
        }
        _ => unreachable!("clap requires one of the subcommands"),
    };
    file.save()?;
    let (_, args) = args.subcommand().expect("clap requires a subcommand");
    let json = json!({ "profile": parsed::<NameArg>(args).name, "default": file.default });
    output::result(args, &json, &text)
}

fn set(profile: &mut Settings, args: &ArgMatches) -> Outcome {
    let mut given = Settings::given(args, ValueSource::CommandLine)?;
    given.make_paths_absolute();
    if let Some(urls) = given.get(settings::REGISTRY_URL) {
        HttpTransport::parse_urls(urls).map_err(usage)?;
    }
    profile.overlay(given.clone());
    if parsed::<SetOptions>(args).save_password {
        // Starts from empty settings, so that a password that the profile already has is replaced instead of reused.
        let mut login = Settings::default();
        if let Some(user) = profile.get(USERNAME) {
            login.set(USERNAME, user);
        }
        if let Some(password) = secret::from_variable("CHRONIK_SASL_PASSWORD")? {
            login.set(PASSWORD, &password);
        }
        login.overlay(given);
        profile.set(PASSWORD, sasl::credentials(&login)?.1.expose());
    }
    Ok(())
}

fn list(file: &Profiles, as_json: bool) -> Outcome {
    let is_default = |name: &String| file.default.as_ref() == Some(name);
    let mut out = Output::new();
    if as_json {
        let profiles = file.profiles.iter().map(|(name, settings)| {
            json!({ "profile": name, "default": is_default(name), "settings": settings.displayed() })
        });
        out.json(&profiles.collect::<Vec<_>>())?;
    } else if file.profiles.is_empty() {
        out.line("no profiles; create one with `chronik profile set NAME --bootstrap HOST:PORT`")?;
    } else {
        let mut rows = Vec::new();
        for (name, settings) in &file.profiles {
            let mut title = if is_default(name) {
                format!("{name} (default)")
            } else {
                name.clone()
            };
            let mut settings: Vec<_> = settings.displayed().into_iter().collect();
            if settings.is_empty() {
                settings.push(("-", "-"));
            }
            for (setting, value) in settings {
                rows.push(vec![
                    std::mem::take(&mut title),
                    setting.to_owned(),
                    value.to_owned(),
                ]);
            }
        }
        out.line(&table(&["PROFILE", "SETTING", "VALUE"], &[], rows))?;
    }
    out.flush()
}
