//! The Debian package: the tarball's files below `/usr`, a systemd unit and a configuration file.

use super::{Release, copy, deploy, output, write};
use crate::process::{command, create_dir, root};
use std::path::Path;

/// Files of `deploy/debian`, and their paths in the package.
const FILES: [(&str, &str); 7] = [
    ("chronik.service", "usr/lib/systemd/system/chronik.service"),
    (
        "chronik-migrate.service",
        "usr/lib/systemd/system/chronik-migrate.service",
    ),
    ("chronik.toml", "etc/chronik/chronik.toml"),
    ("needrestart.conf", "etc/needrestart/conf.d/chronik.conf"),
    ("postinst", "DEBIAN/postinst"),
    ("prerm", "DEBIAN/prerm"),
    ("postrm", "DEBIAN/postrm"),
];

/// Builds the package, and returns its file name.
pub(super) fn build(release: &Release, prefix: &Path) -> Result<String, String> {
    let tree = release.staging.join("deb");
    create_dir(&tree)?;
    output(command("cp").arg("-R").arg(prefix).arg(tree.join("usr")))?;
    for (name, path) in FILES {
        copy(&deploy("debian").join(name), &tree.join(path))?;
    }
    let copyright = tree.join("usr/share/doc/chronik/copyright");
    copy(&root().join("LICENSE"), &copyright)?;
    // A pre-release version uses `~`, because Debian sorts 1.0.0~rc.1 before 1.0.0.
    let version = release.version.replace('-', "~");
    let arch = release.arch;
    let usage = output(command("du").args(["-sk", "--apparent-size"]).arg(&tree))?;
    let kib = usage.split_whitespace().next().unwrap_or("0");
    let control = format!(
        "Package: chronik\n\
         Version: {version}\n\
         Architecture: {arch}\n\
         Maintainer: The Chronik contributors\n\
         Installed-Size: {kib}\n\
         Depends: passwd\n\
         Section: net\n\
         Priority: optional\n\
         Description: event streaming server compatible with Apache Kafka\n \
         One binary with the server and its command-line tools. Every acknowledged\n \
         write is synced to disk by default.\n"
    );
    write(&tree.join("DEBIAN/control"), control)?;
    let conffiles = FILES.iter().filter(|(_, path)| path.starts_with("etc/"));
    let conffiles: Vec<_> = conffiles.map(|(_, path)| format!("/{path}\n")).collect();
    write(&tree.join("DEBIAN/conffiles"), conffiles.concat())?;
    output(command("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(&tree))?;
    // The configuration file is not world-readable, because operators add passwords to it. `postinst` assigns it to the
    // service's group.
    output(
        command("chmod")
            .arg("640")
            .arg(tree.join("etc/chronik/chronik.toml")),
    )?;
    let name = format!("chronik_{version}_{arch}.deb");
    let mut build = command("dpkg-deb");
    // Every release of dpkg reads gzip, whereas older Debian releases cannot read zstd, which is Ubuntu's default.
    build.args(["--root-owner-group", "-Zgzip", "--build"]);
    build.arg(&tree).arg(release.out.join(&name));
    output(build.env("SOURCE_DATE_EPOCH", &release.time))?;
    Ok(name)
}
