//! The container image as an OCI archive, built without a container engine.
//!
//! ```text
//! oci-layout, index.json ─► manifest ─► configuration, one layer      (all in blobs/sha256/)
//! manifest.json ─► the same configuration and layer, for `docker load` before version 25
//! ```

use super::{NOTICES, Release, copy, deploy, failed, output, write};
use crate::process::{command, create_dir, root};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The user and the group. The Helm chart has the same number.
const USER: u32 = 65532;
const BINARY: &str = "/usr/bin/chronik";
const VOLUME: &str = "var/lib/chronik";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// Returns the archive's file name.
pub(super) fn build(release: &Release, name: &str) -> Result<String, String> {
    let layout = release.staging.join("oci");
    let layer = layer(release)?;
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
    let config = configuration(release, &diff_id);
    let config = add_json(&config, "application/vnd.oci.image.config.v1+json")?;
    let manifest =
        json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer] });
    let mut manifest = add_json(&manifest, MANIFEST)?;
    // With `localhost`, no engine looks for the image in a public registry. The release workflow renames it.
    let tag = format!("localhost/chronik:{}", release.version);
    manifest["platform"] = json!({ "os": "linux", "architecture": release.arch });
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": release.version,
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
    let name = format!("{name}.oci.tar");
    let mut tar = release.tar(0, &layout, &release.out.join(&name));
    output(
        tar.args(["--create", "blobs"])
            .args(files.map(|(file, _)| file)),
    )?;
    Ok(name)
}

/// The root file system as an uncompressed archive. The user owns only the volume.
fn layer(release: &Release) -> Result<PathBuf, String> {
    let tree = release.staging.join("root");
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
    create_dir(&tree.join(VOLUME))?;
    let (archive, volume) = (release.staging.join("layer.tar"), format!("./{VOLUME}"));
    let mut system = release.tar(0, &tree, &archive);
    output(system.args(["--create", "--exclude", &volume, "."]))?;
    output(
        release
            .tar(USER, &tree, &archive)
            .args(["--append", &volume]),
    )?;
    Ok(archive)
}

fn configuration(release: &Release, diff_id: &str) -> Value {
    const SECOND_NS: u64 = 1_000_000_000;
    json!({
        "architecture": release.arch,
        "os": "linux",
        "rootfs": { "type": "layers", "diff_ids": [diff_id] },
        "config": {
            "User": format!("{USER}:{USER}"),
            "Entrypoint": [BINARY],
            "Cmd": ["start"],
            // The defaults are in a file, because variables would override the user's own file.
            "Env": ["PATH=/usr/bin", "CHRONIK_CONFIG=/etc/chronik/chronik.toml"],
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
