"""The released binary needs nothing from the machine that it runs on."""

import images
import podman
from support import Case, artifact, run, version


class Static(Case):
    def test_host_names_resolve_without_the_modules_that_nsswitch_names(self) -> None:
        self.assertEqual(list(images.unpack(artifact("*.oci.tar")).rglob("*.so*")), [])
        podman.start()
        # Obeying this file, a lookup would find nothing.
        (self.dir / "nsswitch.conf").write_text("hosts: myhostname\n")
        run("podman", "network", "create", "named")
        flags = ["--network=named", f"--volume={self.dir}/nsswitch.conf:/etc/nsswitch.conf"]
        image = f"localhost/chronik:{version()}"
        run("podman", "run", "--detach", "--name=node", *flags, image)
        probe = ["health", "--wait", "20s", "--http"]
        self.assertIn("ready", run("podman", "exec", "node", "chronik", *probe, "localhost:9080"))
        self.assertIn("ready", run("podman", "run", "--rm", *flags, image, *probe, "node:9080"))
