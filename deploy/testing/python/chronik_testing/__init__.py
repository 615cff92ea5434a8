"""Starts a Chronik node for a test: a Kafka broker with a schema registry, on free ports."""

from __future__ import annotations

import json
import os
import re
import selectors
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path

__all__ = ["BINARY", "Node", "StartError"]

BINARY = Path(__file__).with_name("chronik")
_FREE_PORT = "127.0.0.1:0"
_STOP_SECONDS = 40


class StartError(RuntimeError):
    """The node did not become ready. The message has its log."""


class Node:
    """A running node. It stops and deletes its data with `stop()`, after a `with` block, or when this process ends.

    `topics` is a list of names, or maps names to partition counts. `config` has the node's settings.
    `apply` is a file or a directory for `chronik apply`.
    """

    bootstrap_servers: str
    schema_registry_url: str
    http_url: str
    data_dir: Path

    def __init__(
        self,
        topics: Iterable[str] | Mapping[str, int] = (),
        config: Mapping[str, str | int | bool] | None = None,
        timeout: float = 30,
        apply: str | Path | None = None,
    ) -> None:
        # Without a name, so a killed run leaves no file. Unlike a pipe, it never blocks the node.
        self._log_file = tempfile.TemporaryFile()
        self._final_log = ""
        flags, variables = _settings(config or {})
        self._process = subprocess.Popen(
            [str(BINARY), *_arguments(topics), *flags, *([f"--apply={apply}"] if apply else [])],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log_file,
            env=variables,
            # The node survives a kill of the tests' process group, and then cleans up when its input closes.
            start_new_session=True,
        )
        try:
            ready = json.loads(self._read_summary(timeout))
        except BaseException:
            self.stop()
            raise
        self.bootstrap_servers = ",".join(ready["kafka"])
        self.schema_registry_url = ready["registry"]
        self.http_url = ready["http"]
        self.data_dir = Path(ready["data_dir"])

    def _read_summary(self, timeout: float) -> bytes:
        assert self._process.stdout
        with selectors.DefaultSelector() as selector:
            selector.register(self._process.stdout, selectors.EVENT_READ)
            if not selector.select(timeout):
                raise StartError(f"chronik was not ready within {timeout} s:\n{self.log()}")
        line = self._process.stdout.readline()
        if not line:
            raise StartError(f"chronik exited with code {self._process.wait()}:\n{self.log()}")
        return line

    def log(self) -> str:
        """Everything that the node has logged, also after it has stopped."""
        if self._log_file.closed:
            return self._final_log
        descriptor = self._log_file.fileno()
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def stop(self) -> None:
        """Stops the node and waits until it has exited. A second call does nothing."""
        with self._process:
            self._process.terminate()
            try:
                self._process.wait(_STOP_SECONDS)
            except subprocess.TimeoutExpired:
                self._process.kill()
        self._final_log = self.log()
        self._log_file.close()

    def __enter__(self) -> Node:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()


def _arguments(topics: Iterable[str] | Mapping[str, int]) -> list[str]:
    if isinstance(topics, str):
        topics = [topics]
    elif isinstance(topics, Mapping):
        topics = [f"{name}:{partitions}" for name, partitions in topics.items()]
    arguments = ["start", "--dev", "--json", "--stop-on-stdin-close"]
    arguments += [f"--{listener}={_FREE_PORT}" for listener in ["listen", "http", "registry"]]
    arguments += [f"--create-topic={topic}" for topic in topics]
    return arguments


def _settings(config: Mapping[str, str | int | bool]) -> tuple[list[str], dict[str, str]]:
    """Returns the flags and the environment. A node refuses a secret in a flag."""
    # The inherited variables are meant for the application, and the node would take them as settings.
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("CHRONIK_", "KAFKA_"))}
    flags = []
    for name, value in config.items():
        text = str(value).lower() if isinstance(value, bool) else str(value)
        if re.search(r"password|secret|jaas|alerts|\.key$", name):
            variables["CHRONIK_" + re.sub("[.-]", "_", name.removeprefix("chronik.")).upper()] = text
        else:
            flags.append(f"--set={name}={text}")
    return flags, variables


def _run_command() -> None:
    os.execv(BINARY, ["chronik", *sys.argv[1:]])
