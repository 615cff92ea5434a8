"""MinIO and Azurite on loopback, with static keys. Each is installed below target/ when it is first needed.

MinIO is reached through a `FarStore`, so each request takes 50 ms.
"""

import base64
import fcntl
import hashlib
import hmac
import os
import re
import subprocess
import urllib.request
from contextlib import ExitStack
from email.utils import formatdate
from pathlib import Path

from far_store import FarStore
from harness import Context, Started, eventually

from suites.mirror_maker import reserve_port

TOOLS = Path(__file__).parents[3] / "target" / "tools"
MINIO, AZURITE, RCLONE = "minio-server=2025.01.20.14.49.07", "azurite@3.35.0", "rclone=1.73.3"
ACCOUNT, SECRET, BUCKET = "chronik", "chronik-secret", "backups"
CURL = ["curl", "-s", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{ACCOUNT}:{SECRET}"]
CURL += ["-H", "x-amz-content-sha256:UNSIGNED-PAYLOAD"]


def installed(program: Path, command: list[str]) -> str:
    """Tests run in parallel, so one installs and the others wait."""
    with open(__file__) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not program.exists():
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return str(program)


def from_conda(name: str, package: str) -> str:
    install = ["micromamba", "create", "-y", "-q", "-p", str(TOOLS / name), "-c", "conda-forge", package]
    return installed(TOOLS / name / "bin" / name, install)


def rclone() -> str:
    return from_conda("rclone", RCLONE)


def directory(context: Context, _: ExitStack) -> tuple[str, dict[str, str]]:
    """The URL of a new store, and the variables with which it is reached."""
    path = context.path("store")
    os.mkdir(path)
    return f"file://{path}", {}


def minio(context: Context, ports: ExitStack) -> tuple[str, dict[str, str]]:
    return far_store(context, ports, "minio")[1]


def far_store(context: Context, cleanup: ExitStack, kind: str) -> tuple[FarStore, tuple[str, dict[str, str]]]:
    """Its objects are in MinIO, or in this process if `kind` is "memory"."""
    address, server = start_minio(context, cleanup) if kind == "minio" else (None, None)
    store = FarStore(address, server and server.program)
    cleanup.callback(store.close)
    keys = {"AWS_ACCESS_KEY_ID": ACCOUNT, "AWS_SECRET_ACCESS_KEY": SECRET}
    return store, (f"s3://{BUCKET}/chronik", {"AWS_ENDPOINT_URL": store.url, **keys})


def start_minio(context: Context, ports: ExitStack) -> tuple[str, Started]:
    """Returns its address too."""
    address, data = f"127.0.0.1:{free_port(ports)}", context.path("minio")
    os.makedirs(f"{data}/{BUCKET}")
    options = [f"MINIO_ROOT_USER={ACCOUNT}", f"MINIO_ROOT_PASSWORD={SECRET}", "MINIO_UPDATE=off", "MINIO_BROWSER=off"]
    server = [from_conda("minio", MINIO), "server", data, "--address", address]
    started = Started(context, ["env", *options, *server])
    eventually("MinIO is ready", lambda: succeeds(urllib.request.Request(f"http://{address}/minio/health/cluster")), 60)
    return address, started


def create_locked_bucket(context: Context, endpoint: str, name: str) -> None:
    """Nobody can remove a version of an object for a day."""
    put, url = [*CURL, "--fail-with-body", "-X", "PUT"], f"{endpoint}/{name}"
    context.run([*put, "-H", "x-amz-bucket-object-lock-enabled:true", url])
    rule = "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>"
    body = f"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
    context.run([*put, "--data-binary", body, f"{url}?object-lock="])


class Bucket:
    """Reads the bucket of `minio` without Chronik."""

    def __init__(self, context: Context, variables: dict[str, str]):
        self.context, self.url = context, f"{variables['AWS_ENDPOINT_URL']}/{BUCKET}"

    def get(self, key: str) -> bytes:
        """An error response is returned like an object."""
        return self.context.run([*CURL, f"{self.url}/{key}"])

    def keys(self) -> list[str]:
        keys: list[str] = []
        while True:
            after = keys[-1].replace("/", "%2F") if keys else "0"
            page = self.get(f"?list-type=2&start-after={after}").decode()
            keys += re.findall("<Key>(.*?)</Key>", page)
            if "<IsTruncated>true" not in page:
                return keys


def azurite(context: Context, ports: ExitStack) -> tuple[str, dict[str, str]]:
    prefix, port, key = TOOLS / "azurite", free_port(ports), base64.b64encode(SECRET.encode()).decode()
    program = installed(prefix / "node_modules/.bin/azurite-blob", ["npm", "install", "--prefix", str(prefix), AZURITE])
    options = ["--inMemoryPersistence", "--disableTelemetry", "--skipApiVersionCheck", "--silent"]
    address = ["--blobHost", "127.0.0.1", "--blobPort", str(port)]
    Started(context, ["env", f"AZURITE_ACCOUNTS={ACCOUNT}:{key}", program, *address, *options])
    endpoint, headers = f"http://127.0.0.1:{port}/{ACCOUNT}", {"x-ms-date": formatdate(usegmt=True)}
    headers["x-ms-version"] = "2023-11-03"
    fields = [f"{name}:{value}" for name, value in headers.items()]
    signed = "\n".join(["PUT", *[""] * 11, *fields, f"/{ACCOUNT}/{ACCOUNT}/{BUCKET}", "restype:container"])
    signature = base64.b64encode(hmac.digest(SECRET.encode(), signed.encode(), hashlib.sha256)).decode()
    headers["Authorization"] = f"SharedKey {ACCOUNT}:{signature}"
    create = urllib.request.Request(f"{endpoint}/{BUCKET}?restype=container", headers=headers, method="PUT")
    eventually("Azurite has the container", lambda: succeeds(create), 60)
    connection = f"AccountName={ACCOUNT};AccountKey={key};BlobEndpoint={endpoint}"
    return f"az://{BUCKET}/chronik", {"AZURE_STORAGE_CONNECTION_STRING": connection}


def free_port(ports: ExitStack) -> int:
    return ports.enter_context(reserve_port()).getsockname()[1]


def succeeds(request: urllib.request.Request) -> bool:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=5):
            return True
    except OSError:
        return False
