"""Checks that the operator's tools name a bad node."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress

from tests.support import ROOT
from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.processes import run, run_combined
from tests.support.web import fetch

SAMPLE = re.compile(r"^(sojourn_\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)
# The rules are evaluated as if the scraped samples had stayed the same for this long.
ALERT_MINUTES = 6


def missing_diagnoses(cluster: Cluster, bad: Node, healthy: Node) -> Iterator[str]:
    """`healthy` is a node that no tool may blame in the same way."""
    samples = {series: value for node in cluster.nodes for series, value in _scrape(node).items()}
    if not _has_result(cluster, samples, f'sojourn_peer_excluded{{instance="{healthy.name}", peer="{bad.name}"}} == 1'):
        yield f"no metric of {healthy.name} names {bad.name}"
    if not _has_result(cluster, samples, f"{_alerts_about(bad)} unless on (alertname) {_alerts_about(healthy)}"):
        yield f"no alert names {bad.name}"
    findings = json.loads(run(*cluster.command_at(healthy), "doctor", "--json", status=None))
    if not any(finding["about"] == bad.name for finding in findings):
        yield f"doctor does not name {bad.name}: {[(finding['about'], finding['problem']) for finding in findings]}"


def _scrape(node: Node) -> dict[str, str]:
    target = f'job="sojourn",instance="{node.name}"'
    text = ""
    with suppress(OSError):
        text = fetch(node.operations_port, "/metrics", timeout=1).body.decode()
    samples = {f"{name}{{{target},{labels}}}": value for name, labels, value in SAMPLE.findall(text)}
    return {**samples, f"up{{{target}}}": "1" if samples else "0"}


def _alerts_about(node: Node) -> str:
    firing = 'alertstate="firing"'
    return f'(ALERTS{{{firing}, peer="{node.name}"}} or ALERTS{{{firing}, peer="", instance="{node.name}"}})'


def _has_result(cluster: Cluster, samples: dict[str, str], query: str) -> bool:
    inputs = [{"series": name, "values": " ".join([value] * ALERT_MINUTES)} for name, value in samples.items()]
    check = {"expr": f"absent({query})", "eval_time": f"{ALERT_MINUTES}m", "exp_samples": []}
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [check]}
    file = cluster.directory / "promtool.json"
    file.write_text(json.dumps({"rule_files": [str(ROOT / "deploy/prometheus/rules.yml")], "tests": [test]}))
    output = run_combined("promtool", "test", "rules", file, status=None)
    assert "SUCCESS" in output or "got:" in output, output
    return "SUCCESS" in output
