"""Measures the backup and `chronik backup restore` of a release binary, and prints the figures of docs/performance.md.

Run it on a quiet machine, with the Python of the client tests:
    target/clients/venv/bin/python tests/measure/backup.py target/release/chronik [cost] [restore] [many]
"""

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from harness import CHRONIK, OTHER, TARGET, chronik, cpu_seconds, pick, run, spread, timed, wait_healthy

PAIRS, INTERVAL_MS, RECORDS = pick(5, 1), 5_000, pick(1_000_000, 5_000)


@contextmanager
def node(binary: str, address: str, backs_up: bool) -> Iterator[tuple[int, str]]:
    """A new node's process id, and the URL of its store."""
    with tempfile.TemporaryDirectory(dir=TARGET) as folder:
        url = f"file://{folder}/store"
        flags = ["--set", f"chronik.remote.url={url}", "--set", f"chronik.remote.upload.interval.ms={INTERVAL_MS}"]
        with chronik(binary, folder, address, *(flags if backs_up else [])) as process:
            wait_healthy(binary, address)
            yield process.pid, url


def cost(binary: str) -> None:
    """A GB at 50 MB/s, read back."""
    load = f"bench produce --rate {pick(48_828, 1_000)} --duration {pick(20, 1)}s --warmup 0s --keep-topic --quiet"
    seconds: dict[bool, list[float]] = {False: [], True: []}
    lags = []
    for pair in range(PAIRS):
        for backs_up in [pair % 2 == 0, pair % 2 == 1]:
            with node(binary, CHRONIK, backs_up) as (pid, _), ThreadPoolExecutor() as pool:
                before, running = cpu_seconds(pid), pool.submit(run, binary, CHRONIK, load)
                while not running.done():
                    # Both nodes pay for the polls.
                    status = [binary, "remote", "status", "--json", "-b", CHRONIK]
                    lags.append(json.loads(subprocess.run(status, capture_output=True).stdout)["lag_ms"] or 0)
                    time.sleep(0.2)
                running.result()
                if backs_up:
                    run(binary, CHRONIK, "remote status --wait 60s")
                seconds[backs_up].append(cpu_seconds(pid) - before)
    ratios = [ours / plain for ours, plain in zip(seconds[True], seconds[False], strict=True)]
    print(f"CPU-s/GB: {spread(seconds[True])} with the backup, {spread(seconds[False])} without;", end=" ")
    print(f"ratio {spread(ratios)}; greatest lag {max(lags) / INTERVAL_MS:.2f} intervals", flush=True)


def restore(binary: str) -> None:
    with node(binary, CHRONIK, True) as (_, url), node(binary, OTHER, False):
        run(binary, CHRONIK, f"bench produce --records {RECORDS} --warmup 0s --partitions 4 --keep-topic --quiet")
        run(binary, CHRONIK, "remote status --wait 120s")
        restoring, copying = [], []
        for _ in range(1 + PAIRS):
            seconds, restored = timed(binary, OTHER, f"remote restore --from {url} --all --quiet")
            topic, size = restored["topics"][0]["topic"], restored["bytes"]
            assert restored["topics"][0]["offsets"] == RECORDS
            restoring.append(size / 1e6 / seconds)
            run(binary, OTHER, f"topic delete {topic} --permanently --yes")
            seconds, copied = timed(binary, OTHER, f"migrate copy --from {CHRONIK} {topic} --once --quiet")
            assert copied["bytes"] == size
            copying.append(size / 1e6 / seconds)
            run(binary, OTHER, f"topic delete {topic} --permanently --yes")
    ratios = [ours / other for ours, other in zip(restoring[1:], copying[1:], strict=True)]
    print(f"MB/s: restore {spread(restoring[1:])}, copy {spread(copying[1:])}; ratio {spread(ratios)}", flush=True)


def many(binary: str) -> None:
    for partitions in [pick(1_000, 10), pick(5_000, 20)]:
        with node(binary, CHRONIK, True) as (_, url), node(binary, OTHER, False):
            records = 100 * partitions
            load = f"--records {records} --record-size 100 --keys {records} --partitions {partitions}"
            run(binary, CHRONIK, f"bench produce {load} --warmup 0s --keep-topic --quiet")
            waited, _ = timed(binary, CHRONIK, "remote status --wait 300s")
            seconds, restored = timed(binary, OTHER, f"remote restore --from {url} --all --quiet")
            assert restored["topics"][0]["offsets"] == records
            print(f"{partitions} partitions: backed up after {waited:.1f} s, restored in {seconds:.1f} s", flush=True)


def main() -> None:
    parts = {"cost": cost, "restore": restore, "many": many}
    for name in sys.argv[2:] or parts:
        parts[name](sys.argv[1])


if __name__ == "__main__":
    main()
