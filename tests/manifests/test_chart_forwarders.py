"""Checks the forwarders that the Helm chart renders."""

import json
from typing import Any

import pytest
import yaml

from tests.manifests.schemas import check_schema
from tests.support import ROOT, tools
from tests.support.processes import run_combined

WEBHOOK = {"namespace": "shop", "to": "https://shop.example/events?a=1,$(B)", "signingSecret": "signing"}
FORWARDERS = {
    "hook": WEBHOOK,
    "topic": {
        "namespace": "1",
        "to": "kafkas://u@a:1,b:2/t",
        "passwordSecret": "p",
        "caSecret": "c",
        "allEvents": True,
    },
    "table": {"namespace": "wiki", "to": "postgresql://u@db:5432/d", "passwordSecret": "p", "values": True},
    "paused": {**WEBHOOK, "enabled": False},
    "removed": None,
}


def render(status: int = 0, **values: object) -> str:
    tools.conda(tools.HELM)
    text = json.dumps({"image": {"repository": "registry.example/sojourn"}, "region": "eu", **values})
    return run_combined("helm", "template", "sojourn", ROOT / "deploy/helm/sojourn", "-f-", stdin=text, status=status)


def parse(text: str) -> dict[str, Any]:
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in filter(None, yaml.safe_load_all(text))}


@pytest.fixture(scope="module")
def objects():
    return parse(render(forwarders=FORWARDERS, serviceMonitor={"enabled": True}))


def test_forwarders_are_off_by_default_and_restart_no_node(objects):
    default = render()
    assert "forward" not in default
    assert parse(default)["StatefulSet/sojourn-eu"] == objects["StatefulSet/sojourn-eu"]
    assert "paused" not in json.dumps(objects)


@pytest.mark.parametrize(
    ("name", "flags", "secrets"),
    [
        ("hook", {"--cursor", "--secret-file"}, {"signing"}),
        ("topic", {"--cursor", "--all-events", "--password-file", "--destination-ca-file"}, {"p", "c"}),
        ("table", {"--values", "--password-file"}, {"p"}),
    ],
)
def test_forwarder_gets_only_its_own_options_and_secrets(objects, name, flags, secrets):
    workload = objects[f"StatefulSet/sojourn-forward-{name}"]
    check_schema(workload)
    pod = workload["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    options = dict(argument.partition("=")[::2] for argument in container["args"])
    assert options.keys() == {"--to", "--region", "--metrics-listen", *flags}
    assert options["--to"] == FORWARDERS[name]["to"].replace("$", "$$")
    assert ("volumeClaimTemplates" in workload["spec"]) == ("--cursor" in flags)
    mounts = {it["name"]: it["mountPath"] for it in container["volumeMounts"]}
    mounted = {mounts[it["name"]]: it["secret"] for it in pod["volumes"] if it["name"] in mounts}
    assert {it["secretName"] for it in mounted.values()} == {f"sojourn-forward-{name}", *secrets}
    files = {f"{path}/{item['path']}" for path, secret in mounted.items() for item in secret.get("items", [])}
    assert files == {options[flag] for flag in flags if flag.endswith("-file")}


def test_nodes_and_forwarders_have_separate_services_policies_and_scrape_jobs(objects):
    def selected(selector, kind="StatefulSet"):
        candidates = {name: it["spec"].get("template", it) for name, it in objects.items() if it["kind"] == kind}
        return {name for name, it in candidates.items() if selector.items() <= it["metadata"]["labels"].items()}

    forwarders = {f"StatefulSet/sojourn-forward-{name}" for name in ("hook", "topic", "table")}
    for name, pods, scraped in [
        ("sojourn", {"StatefulSet/sojourn-eu"}, "Service/sojourn-nodes"),
        ("sojourn-forwarders", forwarders, "Service/sojourn-forwarders"),
    ]:
        for kind in ("Service", "NetworkPolicy", "ServiceMonitor"):
            check_schema(objects[f"{kind}/{name}"])
        assert selected(objects[f"Service/{name}"]["spec"]["selector"]) == pods
        assert selected(objects[f"NetworkPolicy/{name}"]["spec"]["podSelector"]["matchLabels"]) == pods
        assert selected(objects[f"ServiceMonitor/{name}"]["spec"]["selector"]["matchLabels"], "Service") == {scraped}


def test_cert_manager_and_a_closed_metrics_port():
    tls = {"certManager": {"enabled": True, "issuerRef": {"name": "ca"}}}
    objects = parse(render(forwarders=FORWARDERS, tls=tls, maxReplicas=3, networkPolicy={"operationsFrom": []}))
    assert objects["Certificate/sojourn-forward-hook"]["spec"]["uris"] == ["sojourn://sojourn/client/forward.eu.hook"]
    assert "ingress" not in objects["NetworkPolicy/sojourn-forwarders"]["spec"]


@pytest.mark.parametrize(
    ("name", "changes", "expected"),
    [
        ("Hook", {}, "Hook"),
        ("x" * 37, {}, "too long"),
        ("hook", {"namespace": "*"}, "namespace"),
        ("hook", {"namespace": "shop,operate"}, "namespace"),
        ("hook", {"signingSecret": ""}, "required for a webhook"),
        ("hook", {"to": "mysql://u:hunter2@db/d"}, "must be the URL"),
        ("hook", {"to": "postgresql://u:hunter2@db/d"}, "must not contain a password"),
        ("hook", {"to": "postgresql://u@db/d?password=hunter2"}, "must not contain a password"),
    ],
)
def test_wrong_forwarder_is_rejected(name, changes, expected):
    error = render(status=1, forwarders={name: WEBHOOK | changes})
    assert expected in error
    assert "hunter2" not in error
