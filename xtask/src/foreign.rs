//! Sets up the clients in languages other than Rust, Python and Java, for the client suites.
//!
//! Each client is a program in `tests/clients/` that its suite controls. Its dependencies come from its language's
//! registry, in the versions that its lock file pins, and are installed below `target/clients/`. A copy of the lock
//! file is written last, and marks the installation as complete.

use crate::process::{command, create_dir, installed, root, run_logged, target};
use std::path::{Path, PathBuf};
use std::time::Duration;

const STEP_MAX: Duration = Duration::from_secs(600);

/// Whether all these clients are set up. The clients of the long tests are required only if `with_long` is set.
pub(crate) fn ready(with_long: bool) -> bool {
    let stamps = [
        "kafkajs/installed.json",
        "go/sarama",
        "go/oldsarama",
        "go/kafkago",
        "go/franzgroups",
        "go/franzshare",
        "go/franzrack",
        "go/secured",
        "go/transactions",
        "kafka_python_own/installed.txt",
    ];
    let long = ["schemaregistry/installed.json", "go/franzregistry"];
    let mut stamps = stamps.iter().chain(long.iter().filter(|_| with_long));
    let clients = target().join("clients");
    stamps.all(|stamp| clients.join(stamp).is_file())
}

/// The franz-go program of the chaos run, once it is built.
pub(crate) fn franz() -> Option<PathBuf> {
    Some(client_dirs("go").1.join("franz")).filter(|program| program.is_file())
}

/// Installs kafkajs and its codecs.
pub(crate) fn kafkajs(log: &Path) -> Result<(), String> {
    node_modules("kafkajs", log)
}

/// Installs the schema registry clients for JavaScript and Go, which only the long tests use.
pub(crate) fn serializers(log: &Path) -> Result<(), String> {
    let javascript = node_modules("schemaregistry", log);
    let go = go_programs(&["./franzregistry"], log);
    javascript.and(go)
}

fn node_modules(client: &str, log: &Path) -> Result<(), String> {
    let (sources, folder) = client_dirs(client);
    let pins = sources.join("package-lock.json");
    let stamp = folder.join("installed.json");
    if same(&pins, &stamp) {
        return Ok(());
    }
    need("npm")?;
    recreate_dir(&folder)?;
    copy(&sources.join("package.json"), &folder.join("package.json"))?;
    copy(&pins, &folder.join("package-lock.json"))?;
    // No install scripts are run. They are not needed, because native code comes in separate packages.
    let mut npm = command("npm");
    npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"])
        .current_dir(&folder);
    run_logged(&mut npm, log, STEP_MAX)?;
    copy(&pins, &stamp)
}

/// Builds the Go programs. Go's build cache skips those that are up to date.
pub(crate) fn go(log: &Path) -> Result<(), String> {
    let programs = [
        "./sarama",
        "./oldsarama",
        "./kafkago",
        "./franz",
        "./franzgroups",
        "./franzshare",
        "./franzrack",
        "./secured",
        "./transactions",
    ];
    go_programs(&programs, log)
}

fn go_programs(programs: &[&str], log: &Path) -> Result<(), String> {
    need("go")?;
    let (sources, folder) = client_dirs("go");
    create_dir(&folder)?;
    let mut go = command("go");
    go.args(["build", "-buildvcs=false", "-o"])
        .arg(&folder)
        .args(programs)
        .current_dir(&sources);
    run_logged(&mut go, log, STEP_MAX)
}

/// Installs the source distribution of kafka-python with its tests, and adds the files that those tests need but the
/// distribution lacks.
pub(crate) fn kafka_python_own(python: &Path, log: &Path) -> Result<(), String> {
    let (sources, folder) = client_dirs("kafka_python_own");
    let pins = sources.join("requirements.txt");
    let stamp = folder.join("installed.txt");
    let source = folder.join("source");
    if !same(&pins, &stamp) {
        recreate_dir(&source)?;
        let mut pip = command(python);
        pip.args(["-m", "pip", "download", "--quiet"])
            .args(["--disable-pip-version-check", "--no-deps"])
            .args(["--no-binary", "kafka-python", "--require-hashes", "-r"])
            .arg(&pins)
            .arg("--dest")
            .arg(&folder);
        run_logged(&mut pip, log, STEP_MAX)?;
        let mut unpack = command("tar");
        unpack
            .args(["--strip-components", "1", "-xzf"])
            .arg(folder.join("kafka_python-3.0.12.tar.gz"))
            .arg("-C")
            .arg(&source);
        run_logged(&mut unpack, log, STEP_MAX)?;
        let marker = source.join("test/__init__.py");
        std::fs::write(&marker, "")
            .map_err(|e| format!("cannot write {}: {e}", marker.display()))?;
        copy(&pins, &stamp)?;
    }
    copy(&sources.join("service.py"), &source.join("test/service.py"))
}

/// Returns a client's source folder, and the folder in which its dependencies are installed.
fn client_dirs(client: &str) -> (PathBuf, PathBuf) {
    (
        root().join("tests/clients").join(client),
        target().join("clients").join(client),
    )
}

fn need(program: &str) -> Result<(), String> {
    if installed(program) {
        Ok(())
    } else {
        Err(format!("{program} is not installed"))
    }
}

/// Replaces `folder` with an empty one.
fn recreate_dir(folder: &Path) -> Result<(), String> {
    let _ = std::fs::remove_dir_all(folder);
    create_dir(folder)
}

/// Whether both files exist and have the same contents.
pub(crate) fn same(one: &Path, other: &Path) -> bool {
    matches!((std::fs::read(one), std::fs::read(other)), (Ok(a), Ok(b)) if a == b)
}

pub(crate) fn copy(from: &Path, to: &Path) -> Result<(), String> {
    std::fs::copy(from, to)
        .map(|_| ())
        .map_err(|e| format!("cannot write {}: {e}", to.display()))
}
