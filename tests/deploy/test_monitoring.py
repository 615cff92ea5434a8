"""A real Prometheus scrapes a node, and evaluates the alert rules and the dashboard."""

import json
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from functools import partial
from typing import Any

from support import ROOT, Case, needs, run, until

RULES = ROOT / "deploy/monitoring/prometheus-rules.yml"
DASHBOARD = ROOT / "deploy/monitoring/grafana-dashboard.json"


def api(path: str, **parameters: str) -> Any:
    with urllib.request.urlopen(
        f"http://127.0.0.1:9090/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
    ) as response:
        return json.load(response)["data"]


def has_data(query: str) -> bool:
    try:
        return bool(api("query", query=query)["result"])
    except urllib.error.HTTPError as error:
        assert error.code == 503, f"{query}: {error.read()!r}"
    except OSError:
        pass
    return False


class Monitoring(Case):
    def test_every_panel_has_data_and_an_alert_follows_the_node(self) -> None:
        needs("prometheus")
        chronik = self.unpack_tarball() / "bin/chronik"
        stores = [f"--set=chronik.{kind}.url=file://{self.dir}/{kind}" for kind in ["remote", "table"]]
        node = self.spawn(chronik, "start", "--dev", *stores, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.round_trip(chronik)
        run(chronik, "consume", "greetings", "-g", "g", "--commit", "--from-beginning", "-e")
        run(chronik, "topic", "create", "greetings", "--if-not-exists")
        run(chronik, "topic", "alter", "greetings", "--config", "chronik.table=append")
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(RULES)],
            "scrape_configs": [{"job_name": "chronik", "static_configs": [{"targets": ["127.0.0.1:9080"]}]}],
        }
        (self.dir / "prometheus.yml").write_text(json.dumps(config))
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--web.listen-address=127.0.0.1:9090"]
        self.spawn("prometheus", *flags, "--log.level=warn", cwd=self.dir)
        until("a scrape succeeds", partial(has_data, "up == 1"))
        for panel in json.loads(DASHBOARD.read_text())["panels"]:
            for target in panel.get("targets", []):
                query = target["expr"].replace("$job", "chronik").replace("$instance", ".*")
                until(f"{panel['title']} has data", partial(has_data, query.replace("$__rate_interval", "1m")))

        def rules() -> list[dict[str, Any]]:
            return [rule for group in api("rules")["groups"] for rule in group["rules"]]

        def alerts() -> set[str]:
            # These depend on the machine's disk.
            return {rule["name"] for rule in rules() if rule["alerts"] and "Disk" not in rule["name"]}

        until("every rule is evaluated", lambda: {rule["health"] for rule in rules()} == {"ok"})
        self.assertEqual(alerts(), set())
        self.stop(node)
        until("the node is reported as down", lambda: alerts() == {"ChronikNodeDown"})
