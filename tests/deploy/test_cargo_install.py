"""`cargo install --git`, which reads neither the checkout's uncommitted files nor its .cargo/config.toml."""

import json
import os
import subprocess
import tempfile

from support import ROOT, Case, run


class CargoInstall(Case):
    def test_the_last_commit_installs_from_a_git_url_and_stores_a_record(self) -> None:
        commit = run("git", "rev-parse", "HEAD", cwd=ROOT).strip()
        install = ["cargo", "install", "--locked", "--git", ROOT.as_uri(), "--rev", commit, "chronik"]
        # `cargo xtask dist` has just compiled the release profile.
        options = ["--debug", "--root", self.dir, "--target-dir", self.dir / "target"]
        env = {name: value for name, value in os.environ.items() if name != "RUSTFLAGS"}
        with tempfile.TemporaryDirectory() as outside:
            run(*install, *options, cwd=outside, env=env, timeout=2400)
        chronik = self.dir / "bin/chronik"
        self.assertIn(f"commit {commit[:12]},", run(chronik, "--version"))
        start = [chronik, "start", "--dev", "--json", "--listen", "127.0.0.1:0", "--http", ""]
        node = self.spawn(*start, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert node.stdout
        (address,) = json.loads(node.stdout.readline())["kafka"]
        run(chronik, "produce", "greetings", "-b", address, input="hello\n")
        self.assertEqual(run(chronik, "consume", "greetings", "--last", "1", "-b", address), "hello\n")
        self.stop(node)
