"""Restores on a bad day, from a store that is 50 ms away: damaged objects, a stolen login, and a mistyped window."""

import json
import os
import subprocess
import time
from contextlib import ExitStack
from datetime import UTC, datetime

from far_store import HANG, FarStore, Request
from harness import RECORDS, Context, eventually, test
from records import Record

from suites import confluent, stores
from suites.migration import WAIT_SECONDS, Nodes, read, transact
from suites.registry import chronik
from suites.tiering_faults import OWN_NODES, read_with_java, site

URL = f"s3://{stores.BUCKET}/chronik"
WINDOW = "chronik.remote.restore.window.ms"


def remote(context: Context, variables: dict[str, str], *words: str) -> tuple[int, dict, str]:
    """The exit code, the JSON and the messages of `chronik backup`."""
    command = [context.chronik, "remote", *words, "--json", "--bootstrap", context.bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ | variables, timeout=120)
    return done.returncode, json.loads(done.stdout or "{}"), done.stderr


def keys_of(store: FarStore) -> dict[str, str]:
    return {"AWS_ENDPOINT_URL": store.url, "AWS_ACCESS_KEY_ID": stores.ACCOUNT, "AWS_SECRET_ACCESS_KEY": stores.SECRET}


def values(context: Context, topic: str) -> list[tuple[int, bytes]]:
    return [(offset, record.value) for offset, record in read(context, topic, 0)]


@test("backup.worst_day", RECORDS, ["java"], 300, **OWN_NODES)
def worst_day(context: Context) -> None:
    """The cluster is lost, a chunk is corrupt, a manifest is missing, and the first read of another chunk hangs."""
    with site(context, 3_600_000, **{WINDOW: -1}) as here, ExitStack() as ports:
        folders = {topic: here.create(topic, 1, {}) for topic in ["orders", "users"]}
        for _ in range(3):
            for topic in folders:
                transact(here.context, topic, [True, False])
            here.until_backed_up()
        before = {topic: values(here.context, topic) for topic in folders}
        # The cluster keeps the first store, and writes nothing to this one.
        store, (_, variables) = stores.far_store(context, ports, "memory")
        objects = store.objects = dict(here.store.objects)
        _, corrupt, hanging = sorted(key for key in objects if f"{folders['orders']}0/chunks/" in key)
        missing = max(key for key in objects if f"{folders['users']}0/manifests/" in key)
        objects[corrupt] = objects[corrupt][:70] + bytes([objects[corrupt][70] ^ 1]) + objects[corrupt][71:]
        del objects[missing]
        target = Nodes(context, ports, 1, {}).context

        code, verified, _ = remote(target, variables, "verify", "--from", URL)
        named = [f"s3://{stores.BUCKET}/{key}" for key in [corrupt, missing]]
        assert (code, [it["object"] for it in verified["damaged"]]) == (1, named), verified
        code, _, said = remote(target, variables, "restore", "--from", URL, "--all")
        assert code == 1 and missing in said and "--skip-damaged" in said, said

        once = [hanging]

        def hang_once(request: Request) -> str | None:
            return HANG if request.key in once and once.pop() else None

        store.fault = hang_once
        code, restored, said = remote(target, variables, "restore", "--from", URL, "--all", "--skip-damaged")
        assert (code, [it["object"] for it in restored["damaged"]], once) == (0, named, []), said
        lost = range(restored["damaged"][0]["first_lost_offset"], restored["damaged"][0]["last_lost_offset"] + 1)
        assert lost == range(8, 16), lost
        before["orders"] = [it for it in before["orders"] if it[0] not in lost]
        for topic, records in before.items():
            confluent.produce(target, topic, [Record(None, b"new", [], int(time.time() * 1000))])
            expected = [*records, (1_000_000_024, b"new")]
            assert values(target, topic) == expected
            assert read_with_java(target, topic, len(expected)) == [value for _, value in expected]


@test("backup.shorter_window_asks", RECORDS, [], 120, **OWN_NODES)
def shorter_window_asks(context: Context) -> None:
    with site(context, 200) as here:
        here.create("orders", 1, {})
        chronik(here.context, "topic", "delete", "orders")
        for _ in range(3):
            here.until_backed_up()
        time.sleep(0.5)

        def set_window(value: int, *flags: str) -> tuple[int, str]:
            words = ["config", "set", "--cluster", f"{WINDOW}={value}", *flags, "--bootstrap", here.context.bootstrap]
            env = os.environ | keys_of(here.store)
            done = subprocess.run([context.chronik, *words], input="", capture_output=True, text=True, env=env)
            return done.returncode, done.stderr

        def window() -> int:
            return json.loads(chronik(here.context, "remote", "status", "--json"))["restore_window_ms"]

        code, said = set_window(7)
        assert code == 2 and "shrinks from 120 h to 400 ms" in said and "are lost: orders" in said, said
        assert window() == 432_000_000
        assert set_window(604_800_000) == (0, "")
        eventually("the longer window counts", lambda: window() == 604_800_000)
        assert "shrinks from 168 h to 120 h" in chronik(here.context, "config", "unset", "--cluster", WINDOW, "--yes")
        assert set_window(7, "--yes")[0] == 0
        eventually("the shorter window counts", lambda: window() == 400)


@test("backup.locked_bucket", RECORDS, [], 400, long=True, **OWN_NODES)
def locked_bucket(context: Context) -> None:
    """With Object Lock and a normal window, a stolen login empties the backup, and the versions bring it back."""
    with ExitStack() as cleanup:
        store, (_, variables) = stores.far_store(context, cleanup, "minio")
        stores.create_locked_bucket(context, store.url, "locked")
        variables["AWS_CHECKSUM_ALGORITHM"], url = "sha256", "s3://locked/chronik"
        settings: dict[str, object] = {"chronik.remote.url": url, "chronik.remote.upload.interval.ms": 1_000}
        env = [f"{name}={value}" for name, value in variables.items()]
        source = Nodes(context, cleanup, 1, settings, "env", *env).context
        chronik(source, "topic", "create", "orders")
        chronik(source, "produce", "orders", stdin="a\nb\n")
        chronik(source, "remote", "status", "--wait", "40s")
        time.sleep(2)
        then = datetime.now(UTC).strftime("%FT%TZ")
        time.sleep(1)

        chronik(source, "topic", "delete", "orders")
        chronik(source, "config", "set", "--cluster", f"{WINDOW}=0")
        is_chunk = lambda it: it.method == "DELETE" and "/chunks/" in it.key  # noqa: E731
        eventually("the sweep deletes the chunk", lambda: any(map(is_chunk, store.requests)), WAIT_SECONDS)
        chronik(source, "remote", "status", "--wait", "40s")
        target = Nodes(context, cleanup, 1, {}).context
        assert remote(target, variables, "restore", "orders", "--from", url)[0] == 1

        copy = context.path("copy")
        backend = f":s3,provider=Minio,env_auth,endpoint='{store.url}':locked/chronik"
        context.run(["env", *env, stores.rclone(), "copy", "--s3-version-at", then, backend, copy])
        assert remote(target, {}, "verify", "--from", copy)[0] == 0
        assert remote(target, {}, "restore", "--all", "--from", copy)[0] == 0
        assert values(target, "orders") == [(0, b"a"), (1, b"b")]
