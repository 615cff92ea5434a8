//! The container images as OCI archives, built without a container engine.
//!
//! ```text
//! oci-layout, index.json ─► manifest ─► configuration, one layer      (all in blobs/sha256/)
//! manifest.json ─► the same configuration and layer, for `docker load` before version 25
//! ```

use super::{NOTICES, Release, copy, deploy, failed, output, write};
use crate::process::{command, create_dir, root, succeeds};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The user id and group id in the image. The Helm chart uses the same number.
const USER: u32 = 65532;
const BINARY: &str = "/usr/bin/chronik";
const VOLUME: &str = "var/lib/chronik";
/// Where compose files for Kafka keep their data.
const KAFKA_DATA: &str = "var/lib/kafka/data";
const BUSYBOX: &str = "/bin/busybox";
const ENTRYPOINT: &str = "/usr/bin/entrypoint";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// The scripts in `deploy/image/shell`, each with its path in the image. Testcontainers and compose files written for
/// Kafka expect the scripts at these paths.
const SCRIPTS: [(&str, &str); 8] = [
    ("entrypoint", ENTRYPOINT),
    ("bash", "/bin/bash"),
    ("run", "/etc/kafka/docker/run"),
    ("run", "/etc/confluent/docker/run"),
    ("run", "/etc/confluent/docker/launch"),
    ("nothing", "/etc/confluent/docker/bash-config"),
    ("nothing", "/etc/confluent/docker/configure"),
    ("nothing", "/usr/bin/zookeeper-server-start"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Variant {
    /// Only the binary.
    Plain,
    /// The binary, BusyBox, and scripts that replace the scripts of Kafka's images.
    Shell,
}

/// Whether this machine has the static BusyBox that [`Variant::Shell`] needs. A static binary is recognised by ldd
/// failing on it.
pub(super) fn has_static_busybox() -> bool {
    Path::new(BUSYBOX).exists() && !succeeds(command("ldd").arg(BUSYBOX))
}

/// Builds the image, and returns the archive's file name.
pub(super) fn build(release: &Release, name: &str, variant: Variant) -> Result<String, String> {
    let suffix = match variant {
        Variant::Plain => "",
        Variant::Shell => "-shell",
    };
    let layout = release.staging.join(format!("oci{suffix}"));
    let tree = release.staging.join(format!("root{suffix}"));
    if variant == Variant::Shell {
        add_shell(&tree)?;
    }
    let layer = layer(release, &tree)?;
    let diff_id = digest(&layer)?;
    output(command("gzip").arg("-n").arg(&layer))?;
    let layer = layer.with_extension("tar.gz");
    let layer = add_blob(
        &layout,
        &layer,
        "application/vnd.oci.image.layer.v1.tar+gzip",
    )?;
    let add_json = |value: &Value, media_type| {
        let file = release.staging.join("blob.json");
        write(&file, value.to_string())?;
        add_blob(&layout, &file, media_type)
    };
    let config = configuration(release, &diff_id, variant);
    let config = add_json(&config, "application/vnd.oci.image.config.v1+json")?;
    let manifest =
        json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer] });
    let mut manifest = add_json(&manifest, MANIFEST)?;
    // The `localhost` prefix keeps container engines from looking for the image in a public registry. The release
    // workflow renames the image.
    let version = format!("{}{suffix}", release.version);
    let tag = format!("localhost/chronik:{version}");
    manifest["platform"] = json!({ "os": "linux", "architecture": release.arch });
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": version,
        "io.containerd.image.name": tag,
    });
    let index = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": [manifest],
    });
    let path = |blob: &Value| blob_path(blob["digest"].as_str().unwrap_or_default());
    let docker = json!([{ "Config": path(&config), "RepoTags": [tag], "Layers": [path(&layer)] }]);
    let files = [
        ("index.json", index),
        ("manifest.json", docker),
        ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" })),
    ];
    for (file, value) in &files {
        write(&layout.join(file), value.to_string())?;
    }
    let name = format!("{name}.oci{suffix}.tar");
    let mut tar = release.tar(0, &layout, &release.out.join(&name));
    output(
        tar.args(["--create", "blobs"])
            .args(files.map(|(file, _)| file)),
    )?;
    Ok(name)
}

fn add_shell(tree: &Path) -> Result<(), String> {
    let inside = |path: &str| tree.join(path.trim_start_matches('/'));
    copy(Path::new(BUSYBOX), &inside(BUSYBOX))?;
    for (file, path) in SCRIPTS {
        copy(&deploy("image/shell").join(file), &inside(path))?;
    }
    for applet in output(command(BUSYBOX).arg("--list"))?.lines() {
        let link = inside("bin").join(applet);
        if !link.exists() {
            std::os::unix::fs::symlink("busybox", &link).map_err(failed("write", &link))?;
        }
    }
    let doc = inside("usr/share/doc/busybox");
    for file in ["doc/busybox-static/copyright", "common-licenses/GPL-2"] {
        let from = Path::new("/usr/share").join(file);
        copy(&from, &doc.join(from.file_name().unwrap_or_default()))?;
    }
    let format = "--showformat=BusyBox is unchanged from the package ${Package} ${Version} of ${Maintainer}.\nIts \
                  source: apt-get source ${source:Package}=${source:Version}\n";
    let source = output(command("dpkg-query").args(["--show", format, "busybox-static"]))?;
    write(&doc.join("SOURCE"), source)
}

/// Builds the root file system as an uncompressed archive. The image's user owns only the data directories.
fn layer(release: &Release, tree: &Path) -> Result<PathBuf, String> {
    let inside = |path: &Path| tree.join(path.strip_prefix("/").unwrap_or(path));
    copy(&release.binary, &inside(Path::new(BINARY)))?;
    for library in &release.libraries {
        copy(library, &inside(library))?;
    }
    let config = tree.join("etc/chronik/chronik.toml");
    copy(&deploy("image/chronik.toml"), &config)?;
    let doc = tree.join("usr/share/doc/chronik");
    copy(&root().join("LICENSE"), &doc.join("LICENSE"))?;
    write(&doc.join(NOTICES), &release.notices)?;
    let passwd = format!("chronik:x:{USER}:{USER}::/{VOLUME}:/sbin/nologin\n");
    write(&tree.join("etc/passwd"), passwd)?;
    write(&tree.join("etc/group"), format!("chronik:x:{USER}:\n"))?;
    let writable = [
        (VOLUME, USER, "--mode=755"),
        (KAFKA_DATA, USER, "--mode=755"),
        ("tmp", 0, "--mode=1777"),
    ];
    let archive = release.staging.join("layer.tar");
    let mut system = release.tar(0, tree, &archive);
    for (path, ..) in writable {
        create_dir(&tree.join(path))?;
        system.arg(format!("--exclude=./{path}"));
    }
    output(system.args(["--create", "."]))?;
    for (path, owner, mode) in writable {
        let mut tar = release.tar(owner, tree, &archive);
        output(tar.args([mode, "--append", &format!("./{path}")]))?;
    }
    Ok(archive)
}

fn configuration(release: &Release, diff_id: &str, variant: Variant) -> Value {
    const SECOND_NS: u64 = 1_000_000_000;
    let entrypoint = match variant {
        Variant::Plain => BINARY,
        Variant::Shell => ENTRYPOINT,
    };
    json!({
        "architecture": release.arch,
        "os": "linux",
        "rootfs": { "type": "layers", "diff_ids": [diff_id] },
        "config": {
            "User": format!("{USER}:{USER}"),
            "Entrypoint": [entrypoint],
            "Cmd": ["start"],
            // The image's default settings are in a configuration file. If they were environment variables, they would
            // override the user's own configuration file.
            "Env": ["PATH=/usr/bin:/bin", "CHRONIK_CONFIG=/etc/chronik/chronik.toml"],
            "WorkingDir": format!("/{VOLUME}"),
            "Volumes": { format!("/{VOLUME}"): {} },
            "ExposedPorts": { "9080/tcp": {}, "9092/tcp": {} },
            "Healthcheck": {
                "Test": ["CMD", BINARY, "health"],
                "Interval": 5 * SECOND_NS,
                "StartPeriod": 300 * SECOND_NS,
            },
            "Labels": {
                "org.opencontainers.image.title": "Chronik",
                "org.opencontainers.image.version": release.version,
                "org.opencontainers.image.licenses": "Apache-2.0",
            },
        },
    })
}

/// Moves a file into the layout, and returns its descriptor.
fn add_blob(layout: &Path, file: &Path, media_type: &str) -> Result<Value, String> {
    let digest = digest(file)?;
    let size = file.metadata().map_err(failed("read", file))?.len();
    create_dir(&layout.join("blobs/sha256"))?;
    std::fs::rename(file, layout.join(blob_path(&digest))).map_err(failed("move", file))?;
    Ok(json!({ "mediaType": media_type, "digest": digest, "size": size }))
}

fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}

fn digest(file: &Path) -> Result<String, String> {
    let line = output(command("sha256sum").arg("--zero").arg(file))?;
    let hex = line.split(' ').next().unwrap_or_default();
    Ok(format!("sha256:{hex}"))
}
