"""The released binary needs nothing from the machine that it runs on."""

from pathlib import Path

from engine import Container, Engine
from support import Case


class Static(Case):
    def test_host_names_resolve_without_the_modules_that_nsswitch_names(self) -> None:
        engine = Engine(self)
        self.assertEqual(list(engine.root.rglob("*.so*")), [])
        # Obeying this file, a lookup would find nothing.
        Path(engine.root / "etc/nsswitch.conf").write_text("hosts: myhostname\n")
        container = Container("node", mounts={"/var/lib/chronik": engine.volume("data")})
        engine.attach(container, "node.example")
        engine.start(container)
        for host in ["localhost", "node.example"]:
            self.assertIn("ready", engine.chronik(container, "health", "--wait", "20s", "--http", f"{host}:9080"))
