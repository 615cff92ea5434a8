//! `cargo xtask dist`: builds the tarball, the Debian package, the images, the wheel and the npm package for this
//! machine's architecture. All contain the same stripped binary, whose symbols are in a separate file.
//!
//! The packages are reproducible for a given binary and commit: archives have sorted names, fixed owners and the
//! commit's time. `tests/deploy` tests the results. Out of scope: cross-compilation and signatures.

mod deb;
mod image;
mod notices;
mod symbols;

use crate::process::{
    built, cargo, command, create_dir, root, run_logged, run_shown_to_end, target,
};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Package this binary instead of building a static release binary
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Then test the packages and the files in deploy/; needs root
    #[arg(long)]
    check: bool,
}

/// The shells that get completion scripts, each with the script's path below `share`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/chronik"),
    ("fish", "fish/vendor_completions.d/chronik.fish"),
    ("zsh", "zsh/vendor-completions/_chronik"),
];

const NOTICES: &str = "THIRD-PARTY-NOTICES";

/// The inputs of all packages.
struct Release {
    /// The binary, which is stripped before anything is packaged.
    binary: PathBuf,
    /// The shared libraries that the binary needs. Empty for a static binary.
    libraries: Vec<PathBuf>,
    /// The text of the file [`NOTICES`].
    notices: String,
    version: String,
    /// The architecture name that Debian and OCI use.
    arch: &'static str,
    /// The commit's time, in seconds since 1970.
    time: String,
    staging: PathBuf,
    out: PathBuf,
}

pub(crate) fn run(args: &Args) -> Result<(), String> {
    if args.binary.is_none() {
        run_shown_to_end(&mut build())?;
    }
    for file in package(args.binary.as_deref())? {
        println!("{}", file.display());
    }
    if args.check {
        run_shown_to_end(&mut check(&[]))
    } else {
        Ok(())
    }
}

/// The `dist` stage of `verify --full`.
pub(crate) fn run_stage(log: &Path, deadline: Duration) -> Result<(), String> {
    run_logged(&mut build(), log, deadline)?;
    package(None)?;
    let flags = ["--static", "--cargo-install", "--install-tools"];
    run_logged(&mut check(&flags), log, deadline)
}

/// Returns the command that builds the static binary. `crt-static` applies only to the final crate, so all other crates
/// are shared with `cargo build --release`.
fn build() -> Command {
    let mut build = cargo(["rustc", "--locked", "--release", "-p", "chronik"]);
    build.args(["--bin", "chronik", "--", "-C", "target-feature=+crt-static"]);
    build
}

fn check(flags: &[&str]) -> Command {
    let mut check = command("python3");
    check.args(["-B", "tests/deploy/run.py"]).args(flags);
    check
}

fn package(binary: Option<&Path>) -> Result<Vec<PathBuf>, String> {
    let binary = binary.map_or_else(|| built("release", "chronik"), Path::to_owned);
    let mut release = Release::new(&binary)?;
    if !release.libraries.is_empty() {
        eprintln!(
            "warning: the binary is linked dynamically, so the tarball and the .deb need this machine's C library"
        );
    }
    for dir in [&release.staging, &release.out] {
        let _ = std::fs::remove_dir_all(dir);
        create_dir(dir)?;
    }
    let name = format!("chronik-{}-linux-{}", release.version, release.arch);
    let symbols = format!("{name}.debug");
    let stripped = release.staging.join("chronik");
    symbols::split(&release.binary, &stripped, &release.out.join(&symbols))?;
    release.binary = stripped;
    let prefix = release.staging.join(&name);
    release.install(&prefix)?;
    let tarball = format!("{name}.tar.gz");
    let mut tar = release.tar(0, &release.staging, &release.out.join(&tarball));
    output(tar.args(["--create", "--use-compress-program=gzip -n", &name]))?;
    let mut names = vec![
        tarball,
        deb::build(&release, &prefix)?,
        image::build(&release, &name, image::Variant::Plain)?,
        symbols,
    ];
    let mut pack = command("python3");
    pack.arg(deploy("testing/pack.py"))
        .args([&release.binary, &release.out]);
    pack.arg("--notices")
        .arg(prefix.join("share/doc/chronik").join(NOTICES));
    names.extend(
        output(pack.args(release.libraries.is_empty().then_some("--static")))?
            .lines()
            .map(str::to_owned),
    );
    if image::has_static_busybox() {
        names.push(image::build(&release, &name, image::Variant::Shell)?)
    } else {
        eprintln!("warning: skipped the image with a shell; install busybox-static")
    }
    let sums = output(command("sha256sum").args(&names).current_dir(&release.out))?;
    write(&release.out.join("SHA256SUMS"), sums)?;
    let _ = std::fs::remove_dir_all(&release.staging);
    let names = names.iter().map(String::as_str).chain(["SHA256SUMS"]);
    Ok(names.map(|name| release.out.join(name)).collect())
}

impl Release {
    fn new(binary: &Path) -> Result<Self, String> {
        let binary = binary.canonicalize().map_err(failed("read", binary))?;
        let about = output(command(&binary).arg("--version"))?;
        let version = about
            .strip_prefix("chronik ")
            .and_then(|rest| rest.split(' ').next());
        let version = version.ok_or_else(|| format!("{} is not chronik", binary.display()))?;
        let time = std::env::var("SOURCE_DATE_EPOCH")
            .or_else(|_| output(command("git").args(["log", "-1", "--format=%ct"])))
            .map_err(|why| format!("outside a git checkout, set SOURCE_DATE_EPOCH: {why}"))?;
        // The exit status is ignored, because ldd fails for some kinds of static binary.
        let linked = command("ldd").arg(&binary).output();
        let linked = linked.map_err(|error| format!("cannot start ldd: {error}"))?;
        let linked = String::from_utf8_lossy(&linked.stdout);
        let paths = linked
            .split_whitespace()
            .filter(|word| word.starts_with('/'));
        Ok(Self {
            libraries: paths.map(PathBuf::from).collect(),
            notices: notices::text()?,
            version: version.to_owned(),
            arch: match std::env::consts::ARCH {
                "x86_64" => "amd64",
                "aarch64" => "arm64",
                other => return Err(format!("there are no packages for {other}")),
            },
            time: time.trim().to_owned(),
            staging: target().join("dist-staging"),
            out: target().join("dist"),
            binary,
        })
    }

    /// Installs the binary and its documentation in `prefix`, with the layout of `/usr`.
    fn install(&self, prefix: &Path) -> Result<(), String> {
        copy(&self.binary, &prefix.join("bin/chronik"))?;
        let share = prefix.join("share");
        for (shell, path) in COMPLETIONS {
            let script = output(command(&self.binary).args(["completions", shell]))?;
            write(&share.join(path), script)?;
        }
        let man = share.join("man");
        output(command(&self.binary).arg("man").arg(man.join("man1")))?;
        output(command("gzip").args(["-9", "-n", "-r"]).arg(man))?;
        let doc = share.join("doc/chronik");
        for name in ["LICENSE", "README.md", "CHANGELOG.md"] {
            copy(&root().join(name), &doc.join(name))?;
        }
        write(&doc.join(NOTICES), &self.notices)?;
        for name in ["chronik.service", "chronik-migrate.service", "chronik.toml"] {
            copy(
                &deploy("debian").join(name),
                &doc.join("examples").join(name),
            )?;
        }
        Ok(())
    }

    /// Returns a GNU tar command for the files below `dir`. The caller adds the operation and the file names.
    fn tar(&self, owner: u32, dir: &Path, archive: &Path) -> Command {
        let mut tar = command("tar");
        tar.args(["--format=gnu", "--sort=name", "--numeric-owner"]);
        tar.args([format!("--owner={owner}"), format!("--group={owner}")]);
        tar.args([
            "--mode=u=rwX,go=rX".to_owned(),
            format!("--mtime=@{}", self.time),
        ]);
        tar.arg("--file").arg(archive).arg("--directory").arg(dir);
        tar
    }
}

fn deploy(name: &str) -> PathBuf {
    root().join("deploy").join(name)
}

/// Runs a short command and returns its standard output.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output();
    let output = output.map_err(|error| format!("cannot start {command:?}: {error}"))?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{command:?}: {}\n{error}", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<(), String> {
    path.parent().map_or(Ok(()), create_dir)?;
    std::fs::write(path, content).map_err(failed("write", path))
}

/// Copies a file and preserves only its execute permission, so that the checkout's umask does not affect a package.
fn copy(from: &Path, to: &Path) -> Result<(), String> {
    let metadata = from.metadata().map_err(failed("read", from))?;
    let is_program = metadata.permissions().mode() & 0o100 != 0;
    to.parent().map_or(Ok(()), create_dir)?;
    let mode = PermissionsExt::from_mode(if is_program { 0o755 } else { 0o644 });
    std::fs::copy(from, to)
        .and_then(|_| std::fs::set_permissions(to, mode))
        .map_err(failed("write", to))
}

fn failed(verb: &str, path: &Path) -> impl FnOnce(std::io::Error) -> String + use<> {
    let what = format!("cannot {verb} {}", path.display());
    move |error| format!("{what}: {error}")
}
