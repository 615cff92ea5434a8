//! `cargo xtask setup`: installs the pinned dependencies of the build and the client suites below `target/`.
//!
//! Running it again is cheap: each part keeps a copy of the file that pins its versions, and is skipped while the copy
//! matches that file. System packages are installed only with `--system` or in CI. Otherwise a missing package is
//! reported, and the suite that needs it is skipped with that reason.

use crate::foreign::{self, copy, same};
use crate::process::{
    self, cargo, command, create_dir, in_ci, installed, root, run_logged, succeeds, tail, target,
};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The release of Kafka whose tools and broker the suites use; `tests/clients/pom.xml` pins the jars.
pub(crate) const KAFKA_VERSION: &str = "4.4.0";

/// Selects another release for `cargo xtask kafka`, once [`kafka_release`] has installed it.
pub(crate) const KAFKA_VERSION_VARIABLE: &str = "XTASK_KAFKA_VERSION";

const STEP_MAX: Duration = Duration::from_secs(600);

/// Required programs, each with the Debian packages that provide it.
const SYSTEM: &[(&str, &[&str])] = &[
    ("cc", &["gcc", "libc6-dev"]),
    ("c++", &["g++"]),
    ("make", &["make"]),
    ("python3", &["python3", "python3-venv"]),
    ("java", &["openjdk-17-jre-headless"]),
    ("javac", &["openjdk-17-jdk-headless"]),
    ("mvn", &["maven"]),
    ("kcat", &["kcat"]),
    ("node", &["nodejs"]),
    ("npm", &["npm"]),
    ("go", &["golang-go"]),
    ("strace", &["strace"]),
    ("mkfs.ext4", &["e2fsprogs"]),
    ("mkfs.xfs", &["xfsprogs"]),
    ("mkfs.exfat", &["exfatprogs"]),
    ("mount.exfat-fuse", &["exfat-fuse"]),
    ("mount", &["mount"]),
    ("setpriv", &["util-linux"]),
    ("faketime", &["faketime"]),
];

/// Like `SYSTEM`, for the programs that only `verify --full` needs.
const SYSTEM_FULL: &[(&str, &[&str])] = &[
    ("chromium", &["chromium"]),
    ("nft", &["nftables"]),
    ("tc", &["iproute2"]),
    (
        "aarch64-linux-gnu-gcc",
        &["gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross"],
    ),
    ("qemu-aarch64-static", &["qemu-user-static"]),
];

/// Like `SYSTEM`, for the programs that `tests/deploy` needs. Only CI installs them, because Debian starts some of them
/// as services.
const SYSTEM_DEPLOY: &[(&str, &[&str])] = &[
    ("ip", &["iproute2"]),
    ("openssl", &["openssl"]),
    ("systemd-analyze", &["systemd"]),
    ("systemd-nspawn", &["systemd-container"]),
    ("debootstrap", &["debootstrap"]),
    ("busybox", &["busybox-static"]),
    ("podman", &["podman", "netavark", "aardvark-dns"]),
    ("containerd", &["containerd", "containernetworking-plugins"]),
    ("runc", &["runc"]),
    ("catatonit", &["catatonit"]),
    ("iptables", &["iptables"]),
    ("conntrack", &["conntrack"]),
    ("buildah", &["buildah"]),
    ("docker-registry", &["docker-registry"]),
    ("prometheus", &["prometheus"]),
    ("prometheus-alertmanager", &["prometheus-alertmanager"]),
    ("certutil", &["libnss3-tools"]),
];

/// Whether to set up the tests of a plain `verify` or those of `verify --full`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Gate,
    Full,
}

/// The interpreter of the client drivers, once it is set up.
pub(crate) fn clients_python() -> Option<PathBuf> {
    venv_python(&target().join("clients/venv"))
}

/// The folder with Kafka's jars, once it is set up.
pub(crate) fn kafka_libs() -> Option<PathBuf> {
    let version = std::env::var(KAFKA_VERSION_VARIABLE);
    let folder = kafka_folder(version.as_deref().unwrap_or(KAFKA_VERSION));
    folder
        .join("pom.xml")
        .is_file()
        .then(|| folder.join("libs"))
}

/// Finds a program that `tools-requirements.txt` lists. Looks first in the virtual environment that `setup` created,
/// and then on the search path.
pub(crate) fn tool(name: &str) -> Option<PathBuf> {
    let ours = target().join("tools/venv/bin").join(name);
    if ours.is_file() {
        return Some(ours);
    }
    installed(name).then(|| PathBuf::from(name))
}

fn kafka_folder(version: &str) -> PathBuf {
    target().join(format!("clients/kafka-{version}"))
}

fn venv_python(venv: &Path) -> Option<PathBuf> {
    venv.join("requirements.txt")
        .is_file()
        .then(|| venv.join("bin/python"))
}

/// Runs from the command line, and prints the end of the log, with more lines on failure.
pub(crate) fn run_shown(system: bool) -> Result<(), String> {
    let log = target().join("verify/setup.log");
    let _ = std::fs::remove_file(&log);
    let result = run(&log, Scope::Full, system);
    println!("{}", tail(&log, if result.is_ok() { 12 } else { 60 }));
    result
}

/// Sets up all parts. Outside CI, a part that cannot be installed is only noted in the log.
pub(crate) fn run(log: &Path, scope: Scope, system: bool) -> Result<(), String> {
    run_logged(&mut cargo(["fetch", "--locked"]), log, STEP_MAX)?;
    let parts: [(&str, Part); 8] = [
        ("system packages", &|log| {
            packages(log, system || in_ci(), system)
        }),
        ("third-party Python clients", &|log| {
            venv(
                &target().join("clients/venv"),
                "tests/clients/requirements.txt",
                log,
            )
        }),
        ("third-party Python tests", &|log| {
            let python = clients_python().ok_or("the clients in Python are not set up")?;
            foreign::kafka_python_own(&python, log)
        }),
        ("Kafka's tools", &kafka),
        ("Java clients, Kafka Streams and Connect", &java_clients),
        ("kafkajs", &foreign::kafkajs),
        ("clients in Go", &foreign::go),
        ("cargo-deny, ruff and mypy", &|log| {
            venv(
                &target().join("tools/venv"),
                "xtask/tools-requirements.txt",
                log,
            )
        }),
    ];
    let long: [(&str, Part); 3] = [
        ("Kafka with ZooKeeper", &zookeeper_kafkas),
        ("serializers in JavaScript and Go", &foreign::serializers),
        ("Avro's Java library", &avro_library),
    ];
    let long = long.into_iter().filter(|_| scope == Scope::Full);
    let mut missing = Vec::new();
    for (name, part) in parts.into_iter().chain(long) {
        let outcome = part(log);
        let word = outcome.as_ref().err().map_or("ready", String::as_str);
        note(log, &format!("{name}: {word}"))?;
        if outcome.is_err() {
            missing.push(name);
        }
    }
    if missing.is_empty() || !in_ci() {
        Ok(())
    } else {
        Err(format!("missing with CI=true: {}", missing.join(", ")))
    }
}

type Part<'a> = &'a dyn Fn(&Path) -> Result<(), String>;

fn note(log: &Path, line: &str) -> Result<(), String> {
    use std::io::Write;
    let mut file = process::open_log(log)?;
    writeln!(file, "setup: {line}").map_err(|e| format!("cannot write {}: {e}", log.display()))
}

/// Installs missing system packages if `install` is set. Otherwise returns an error that lists them.
fn packages(log: &Path, install: bool, is_full: bool) -> Result<(), String> {
    let wanted = match (is_full, in_ci()) {
        (false, _) => SYSTEM.to_vec(),
        (true, false) => [SYSTEM, SYSTEM_FULL].concat(),
        (true, true) => [SYSTEM, SYSTEM_FULL, SYSTEM_DEPLOY].concat(),
    };
    let absent = || {
        let missing = wanted.iter().filter(|(program, _)| !installed(program));
        let mut packages: Vec<&str> = missing
            .flat_map(|(_, packages)| packages.iter().copied())
            .collect();
        let mut ensurepip = command("python3");
        ensurepip.args(["-c", "import venv, ensurepip"]);
        if installed("python3") && !succeeds(&mut ensurepip) {
            packages.push("python3-venv");
        }
        packages
    };
    let missing = absent();
    if missing.is_empty() {
        return Ok(());
    }
    if !install {
        let names = missing.join(" ");
        return Err(format!(
            "missing {names} (`cargo xtask setup --system` installs them)"
        ));
    }
    apt_get(&["update"], log)?;
    let mut args = vec!["install", "-y", "--no-install-recommends"];
    args.extend(&missing);
    apt_get(&args, log)?;
    match absent().as_slice() {
        [] => Ok(()),
        still => Err(format!("still missing: {}", still.join(" "))),
    }
}

fn apt_get(args: &[&str], log: &Path) -> Result<(), String> {
    let mut apt = if std::env::var_os("USER").is_none_or(|user| user == "root") {
        command("apt-get")
    } else {
        let mut sudo = command("sudo");
        sudo.args(["-n", "apt-get"]);
        sudo
    };
    apt.args(args).env("DEBIAN_FRONTEND", "noninteractive");
    run_logged(&mut apt, log, STEP_MAX)
}

/// Creates a virtual environment with exactly the packages that the requirements pin.
fn venv(folder: &Path, requirements: &str, log: &Path) -> Result<(), String> {
    let pins = root().join(requirements);
    let stamp = folder.join("requirements.txt");
    if same(&pins, &stamp) && folder.join("bin/python").exists() {
        return Ok(());
    }
    let _ = std::fs::remove_dir_all(folder);
    let mut make = command("python3");
    make.args(["-m", "venv"]).arg(folder);
    run_logged(&mut make, log, STEP_MAX)?;
    let mut install = command(folder.join("bin/python"));
    install
        .args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
        ])
        .args(["--no-deps", "--only-binary", ":all:", "-r"])
        .arg(&pins);
    run_logged(&mut install, log, STEP_MAX)?;
    copy(&pins, &stamp)
}

/// Installs Kafka's tools and broker, in the version that the pom pins.
fn kafka(log: &Path) -> Result<(), String> {
    kafka_release(KAFKA_VERSION, log)
}

/// Installs the pom's artifacts of a Kafka release.
pub(crate) fn kafka_release(version: &str, log: &Path) -> Result<(), String> {
    let text = read_pom("pom.xml")?.replace(KAFKA_VERSION, version);
    install_jars(&text, &kafka_folder(version), log)
}

/// Installs the other releases of the Java client, and Kafka Connect, as pinned by the poms in `tests/clients/maven`.
fn java_clients(log: &Path) -> Result<(), String> {
    install_poms(&["java-3.9", "java-4.4", "connect-4.3"], log)
}

/// Installs the oldest and the newest ZooKeeper-based Kafka that a migration can start from.
fn zookeeper_kafkas(log: &Path) -> Result<(), String> {
    install_poms(&["zookeeper-kafka-2.8", "zookeeper-kafka-3.9"], log)
}

fn install_poms(names: &[&str], log: &Path) -> Result<(), String> {
    for name in names {
        let text = read_pom(&format!("maven/{name}.xml"))?;
        install_jars(&text, &target().join("clients").join(name), log)?;
    }
    Ok(())
}

/// Installs Avro's Java library, which is the reference for how the schema registry must judge Avro schemas.
fn avro_library(log: &Path) -> Result<(), String> {
    let text = read_pom("../registry/avro-oracle/pom.xml")?;
    install_jars(&text, &target().join("clients/avro-oracle"), log)
}

fn read_pom(name: &str) -> Result<String, String> {
    let path = root().join("tests/clients").join(name);
    std::fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))
}

/// Installs the artifacts of a pom in `libs` below the folder.
fn install_jars(text: &str, folder: &Path, log: &Path) -> Result<(), String> {
    let stamp = folder.join("pom.xml");
    if std::fs::read_to_string(&stamp).is_ok_and(|installed| installed == text) {
        return Ok(());
    }
    let _ = std::fs::remove_dir_all(folder);
    create_dir(folder)?;
    let pom = folder.join("wanted.xml");
    std::fs::write(&pom, text).map_err(|e| format!("{}: {e}", pom.display()))?;
    let mut maven = command("mvn");
    maven
        .args(["--quiet", "--batch-mode", "--file"])
        .arg(&pom)
        .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
        .arg(format!(
            "-DoutputDirectory={}",
            folder.join("libs").display()
        ));
    run_logged(&mut maven, log, STEP_MAX)?;
    copy(&pom, &stamp)
}
