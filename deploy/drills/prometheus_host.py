"""A Prometheus that watches a cluster of `network_hosts`, and questions to it."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import urllib.parse
import urllib.request
from typing import Any, NamedTuple

from network_hosts import ROOT, Cluster, Host, run, until

PORT = 9090
# The drill's own address in the monitoring network.
DRILL_ADDRESS = "10.0.1.254"
# Seconds between two scrapes.
PACE_S = 1
# A minute of the rules is a second here, and a day 40 s. Thresholds stay as they are.
HURRIED = [
    (r"\b15s$", f"{PACE_S}s"),
    (r"(for: |offset |\[)(\d+)m", r"\g<1>\g<2>s"),
    (r"offset (1d|26h)", "offset 40s"),
]


class Alert(NamedTuple):
    """An alert that fires."""

    name: str
    labels: dict[str, str]
    active_at: str

    def __str__(self) -> str:
        about = [value for key, value in self.labels.items() if key in ("instance", "peer", "region")]
        return " ".join([self.name, *about])


def hurried(text: str) -> str:
    """Rules, settings or a query with short durations."""
    for long, short in HURRIED:
        text = re.sub(long, short, text, flags=re.MULTILINE)
    return text


class Prometheus:
    """It reaches the nodes by a network of its own, so that it goes on while theirs is cut."""

    def __init__(self, cluster: Cluster) -> None:
        self.host = Host(cluster.folder, "watch", 1)
        run("ip", "link", "add", "watching", "type", "bridge")
        run("ip", "addr", "add", f"{DRILL_ADDRESS}/24", "dev", "watching")
        run("ip", "link", "set", "watching", "up")
        names = []
        for host in [self.host, *cluster.hosts.values()]:
            address = host.address.replace("10.0.0.", "10.0.1.")
            host.plug_in("watching", "eth1", address)
            names.append(f"{address} {host.network}.example\n")
        (self.host.files / "etc/hosts").write_text("".join(names))
        self.nodes = list(cluster.hosts)
        self.process: subprocess.Popen[bytes] | None = None

    def targets(self, found: re.Match[str]) -> str:
        """The lines of all nodes in place of the nine that are named."""
        return "".join(f"{found[1]}{name}.example:7081\n" for name in self.nodes)

    def start(self) -> None:
        """Starts it with the files of deploy/prometheus, hurried."""
        folder = self.host.files / "etc/sojourn"
        for name in ["prometheus.yml", "rules.yml"]:
            text = hurried((ROOT / "deploy/prometheus" / name).read_text())
            (folder / name).write_text(re.sub(r"( +- )eu-1.example:7081\n(\1.*\n)*", self.targets, text))
        command = [
            "prometheus",
            "--config.file=/etc/sojourn/prometheus.yml",
            "--storage.tsdb.path=/var/lib/prometheus",
        ]
        with (self.host.files / "prometheus.log").open("ab") as log:
            self.process = subprocess.Popen(
                self.host.command(*command, f"--web.listen-address=0.0.0.0:{PORT}"),
                env={"PATH": os.environ["PATH"]},
                stdin=subprocess.DEVNULL,
                stderr=log,
            )
        until("Prometheus answers", self.answers)

    def scrape_forwarders(self, *addresses: str) -> None:
        """Replaces the targets of the job `sojourn-forward`."""
        (self.host.files / "etc/sojourn/forwarders.yml").write_text(json.dumps([{"targets": addresses}]))

    def stop(self) -> None:
        """Ends it."""
        if self.process:
            self.process.send_signal(signal.SIGKILL)
            self.process.wait()

    def answers(self) -> bool:
        """Whether it is up."""
        try:
            self.ask("query", query="1")
        except OSError:
            return False
        return True

    def ask(self, path: str, **arguments: str) -> Any:
        """What its interface says."""
        address = self.host.address.replace("10.0.0.", "10.0.1.")
        url = f"http://{address}:{PORT}/api/v1/{path}?{urllib.parse.urlencode(arguments)}"
        with urllib.request.urlopen(url, timeout=10) as answer:
            return json.load(answer)["data"]

    def samples(self, query: str) -> list[tuple[dict[str, str], float, float]]:
        """The series of a selector with the time and the value of their newest scrape."""
        found = self.ask("query", query=f"{query}[{5 * PACE_S}s]")["result"]
        return [
            (series["metric"], series["values"][-1][0], float(series["values"][-1][1])) for series in found
        ]

    def firing(self) -> list[Alert]:
        """The alerts that fire now."""
        alerts = self.ask("alerts")["alerts"]
        firing = [alert for alert in alerts if alert["state"] == "firing"]
        return [Alert(alert["labels"]["alertname"], alert["labels"], alert["activeAt"]) for alert in firing]

    def values_of(self, query: str) -> list[str]:
        """What a variable of a dashboard can be: `label_values(METRIC, LABEL)`."""
        metric, label = query.removeprefix("label_values(").removesuffix(")").split(", ")
        found: list[str] = self.ask(f"label/{label}/values", **{"match[]": metric})
        return found

    def unanswered(self, dashboard: dict[str, Any], since: float, until_: float) -> list[str]:
        """The queries of a dashboard to which there has been no figure in some time."""
        chosen = {"__rate_interval": f"{4 * PACE_S}s"}
        missing = []
        for variable in dashboard["templating"]["list"]:
            if variable["type"] != "query":
                continue
            values = [value for value in self.values_of(variable["query"]) if value not in chosen.values()]
            if values:
                chosen[variable["name"]] = values[0]
            else:
                missing.append(f"{variable['name']}: {variable['query']}")
        for panel in dashboard["panels"]:
            for target in panel["targets"]:
                query = re.sub(r"\$(\w+)", lambda name: chosen.get(name[1], name[0]), hurried(target["expr"]))
                times = {"start": str(since), "end": str(until_), "step": str(PACE_S)}
                found = self.ask("query_range", query=query, **times)["result"]
                if not any(value != "NaN" for series in found for _, value in series["values"]):
                    missing.append(f"{panel['title']}: {query}")
        return missing
