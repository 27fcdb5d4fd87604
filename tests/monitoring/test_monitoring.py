"""Alerts and dashboards against the pages that explain them, and against Grafana's schema.

Needs `grafana-foundation-sdk`, whose types are generated from that schema.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

import pytest
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models.dashboard import Dashboard

from tests.support import ROOT
from tests.support.processes import run

RULES = ROOT / "deploy/prometheus/rules.yml"
DASHBOARDS = sorted((ROOT / "deploy/grafana").glob("*.json"))
RUNBOOK = "docs/operate/alerts.md"
# What the page of metrics says of histograms is the name without these.
SUFFIXES = re.compile(r"_(bucket|count|sum)$")


def unlike(given: Any, known: Any, place: str) -> Iterator[str]:
    """What Grafana's types have dropped or changed."""
    if isinstance(given, dict) and isinstance(known, dict):
        for key, value in given.items():
            yield from unlike(value, known.get(key), f"{place}.{key}")
    elif isinstance(given, list) and isinstance(known, list) and len(given) == len(known):
        for at, (one, other) in enumerate(zip(given, known, strict=True)):
            yield from unlike(one, other, f"{place}[{at}]")
    elif given != known:
        yield f"{place}: Grafana does not know {json.dumps(given)}"


@pytest.fixture
def alerts():
    return re.findall(r"- alert: (\w+)", RULES.read_text())


def test_rules_pass_their_unit_tests():
    run("promtool", "test", "rules", "deploy/prometheus/rules-test.yml", cwd=ROOT)


def test_each_alert_has_a_runbook(alerts):
    assert set(re.findall(r"^## (Sojourn\w+)$", (ROOT / RUNBOOK).read_text(), re.MULTILINE)) == set(alerts)


def test_each_alert_links_to_its_runbook(alerts):
    assert re.findall(r"runbook_url: (.*)", RULES.read_text()) == [f"{RUNBOOK}#{alert.lower()}" for alert in alerts]


@pytest.mark.parametrize("file", [RULES, *DASHBOARDS], ids=lambda file: file.name)
def test_each_metric_is_documented(file):
    documented = set(re.findall(r"`(sojourn_\w+)`", (ROOT / "docs/reference/metrics.md").read_text()))
    assert {SUFFIXES.sub("", found) for found in re.findall(r"\bsojourn_\w+", file.read_text())} <= documented


@pytest.mark.parametrize("file", DASHBOARDS, ids=lambda file: file.name)
def test_dashboard_matches_grafanas_schema(file):
    register_default_plugins()
    given = json.loads(file.read_text())
    assert list(unlike(given, json.loads(JSONEncoder().encode(Dashboard.from_json(given))), file.name)) == []
