//! `chronik tls renew`: replaces each certificate in a directory by a new one, with a new key and the same names.
//!
//! The CA stays, so clients need no change. The command does not connect to the cluster, so it also works after the
//! certificates have expired. Out of scope: copying the files to the hosts.

use std::path::{Path, PathBuf};

use chronik_tls::Certificate;
use chronik_tls::rustls::pki_types::CertificateDer;
use chronik_tls::rustls::pki_types::pem::PemObject as _;
use chronik_types::words::{counted, some_of};
use clap::{ArgMatches, Args as _, Command, ValueHint};
use serde::Serialize;

use super::{Authority, CA, CA_KEY, DAYS};
use crate::args::parsed;
use crate::cluster_folder::{self, KEY_STORE};
use crate::time::rfc3339;
use crate::{Outcome, failure, new_files, output, text_file, usage};

#[derive(clap::Args)]
struct Options {
    /// Directory that `chronik cluster init` or `chronik tls init` has written
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    dir: PathBuf,
    /// Validity of the new certificates
    #[arg(long, value_name = "DAYS", default_value_t = DAYS, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Also replace the certificates of another CA, after the CA in the directory has been replaced
    #[arg(long)]
    any_issuer: bool,
}

#[derive(Serialize)]
struct Renewed<'a> {
    files: Vec<&'a Path>,
    /// The key stores that another CA has issued, and that were left as they are.
    skipped: &'a [PathBuf],
    expiry_ms: i64,
}

pub(super) fn command() -> Command {
    Options::augment_args(Command::new("renew"))
        .about("Replace all certificates in a directory by new ones from the same CA, also if they have expired")
        .after_help(
            "Clients keep their trust store, and nodes load a new certificate without a restart.\n\
             Example: chronik tls renew --dir prod",
        )
        .arg(output::json_flag())
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let Options {
        dir,
        days,
        any_issuer,
    } = parsed(args);
    let authority = Authority::open(&dir.join(CA), &dir.join(CA_KEY)).map_err(usage)?;
    let mut renewed = Vec::new();
    let mut skipped = Vec::new();
    for path in key_stores(&dir).map_err(usage)? {
        match reissue(&authority, &path, days, any_issuer).map_err(usage)? {
            Some(text) => renewed.push((path, text)),
            None => skipped.push(path),
        }
    }
    if renewed.is_empty() {
        return Err(failure(format!(
            "{} has no certificate that its CA has issued; if all nodes and clients already trust that CA, \
             pass --any-issuer",
            dir.display()
        )));
    }
    for (path, text) in &renewed {
        new_files::replace(path, text).map_err(failure)?;
    }
    let result = Renewed {
        files: renewed.iter().map(|(path, _)| path.as_path()).collect(),
        skipped: &skipped,
        expiry_ms: i64::try_from(authority.expiry_after(days).saturating_mul(1000))
            .unwrap_or(i64::MAX),
    };
    let mut warnings = Vec::new();
    if !skipped.is_empty() {
        let names = some_of(skipped.iter().map(|path| path.display()));
        warnings.push(format!(
            "warning: not renewed, because another CA has issued them: {names}"
        ));
    }
    if authority.expires_within(days) {
        warnings.push(
            "warning: the CA expires then too; replace it (see `chronik docs security/replace-the-ca`)".to_owned(),
        );
    }
    output::result_with_warnings(args, &result, &report(&result), &warnings)
}

/// Returns the key stores in the layouts of both `tls init` and `cluster init`.
fn key_stores(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let paths = cluster_folder::entries(dir)?.into_iter().map(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_key_store =
            (name.starts_with("node-") || name.starts_with("client-")) && name.ends_with(".pem");
        if is_key_store {
            path.clone()
        } else {
            path.join(KEY_STORE)
        }
    });
    Ok(paths.filter(|path| path.is_file()).collect())
}

/// Returns the new content of a key store, or `None` if another CA has issued its certificate.
fn reissue(
    authority: &Authority,
    path: &Path,
    days: u32,
    any_issuer: bool,
) -> Result<Option<String>, String> {
    let text = text_file::read(path, chronik_io::text::decode_config)?;
    let damaged = || {
        format!(
            "{} has no certificate in PEM; nothing was renewed",
            path.display()
        )
    };
    let der = CertificateDer::from_pem_slice(text.as_bytes()).map_err(|_| damaged())?;
    let old = Certificate::parse(&der).ok_or_else(damaged)?;
    if !any_issuer && !authority.is_issuer_of(&old) {
        return Ok(None);
    }
    let name = old.common_name().ok_or_else(damaged)?;
    authority.issue(&name, &old.hosts(), days).map(Some)
}

fn report(result: &Renewed<'_>) -> String {
    let count = counted(result.files.len(), "certificate");
    let mut text = format!(
        "Renewed {count}, valid until {}:\n",
        rfc3339(result.expiry_ms)
    );
    for path in &result.files {
        text += &format!("  {}\n", path.display());
    }
    text + if result.files.iter().any(|path| path.ends_with(KEY_STORE)) {
        "Copy each folder to its host again, and run `sudo chronik node install FOLDER` there. No restart is needed."
    } else {
        "Copy each file to its node or client. Nodes need no restart."
    }
}
