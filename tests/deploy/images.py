"""Images for the engines, which can pull none: ours from target/dist, and others made of this machine's programs."""

import hashlib
import io
import json
import shutil
import tarfile
from pathlib import Path

from support import artifact, run, scratch


def ours() -> list[Path]:
    return [artifact("*.oci.tar"), artifact("*.oci-shell.tar")]


def unpack(archive: Path) -> Path:
    """The root file system of one of our images."""
    layout, root = scratch(), scratch()
    run("tar", "-xf", archive, "-C", layout)
    ((layer,),) = (image["Layers"] for image in json.loads((layout / "manifest.json").read_text()))
    run("tar", "-xf", layout / layer, "--numeric-owner", "-C", root)
    return root


def build(name: str, programs: dict[str, str], entrypoint: list[str]) -> Path:
    """An archive of the image `localhost/NAME:1`, with static programs under their new names."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as files:
        for alias, program in programs.items():
            files.add(shutil.which(program) or program, f"bin/{alias}")
    config = {
        "architecture": artifact("*.deb").stem.rpartition("_")[2],
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]},
        "config": {"Entrypoint": entrypoint, "Env": ["PATH=/bin"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [f"localhost/{name}:1"], "Layers": ["layer.tar"]}]
    layout = scratch()
    (layout / "layer.tar").write_bytes(layer.getvalue())
    (layout / "config.json").write_text(json.dumps(config))
    (layout / "manifest.json").write_text(json.dumps(manifest))
    run("tar", "-cf", "image.tar", "layer.tar", "config.json", "manifest.json", cwd=layout)
    return layout / "image.tar"
