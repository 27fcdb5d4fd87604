"""Checks which Secrets each of the chart's pods can mount or request."""

import json
import shutil
from typing import Any

import pytest
import yaml

from tests.manifests.previous_chart import previous_chart
from tests.manifests.schemas import check_schema
from tests.support import ROOT, tools
from tests.support.processes import run

CHART = ROOT / "deploy/helm/sojourn"
VALUES = {
    "image": {"repository": "registry.example/sojourn"},
    "region": "eu",
    "maxReplicas": 3,
    "isolateSecrets": True,
    "checkFiles": True,
    "backup": {"enabled": True, "volume": {"emptyDir": {}}},
    "restore": {"id": "1"},
    "forwarders": {"hook": {"namespace": "shop", "to": "https://shop.example", "signingSecret": "signing"}},
}
CERT_MANAGER = {"tls": {"certManager": {"enabled": True, "issuerRef": {"name": "ca"}}}}
NODE = {"sojourn-keys/cluster.key", "sojourn-keys/disk.key", "sojourn-keys/id.key", "sojourn-passwords"}


def render(chart=CHART, **values: object) -> list[Any]:
    tools.conda(tools.HELM)
    given = {name: value for name, value in (VALUES | values).items() if value is not None}
    text = run("helm", "template", "sojourn", chart, "-f-", stdin=json.dumps(given))
    return list(filter(None, yaml.safe_load_all(text)))


def secrets_by_component(objects: list[Any]) -> dict[str, set[str]]:
    """Lists SECRET or SECRET/ENTRY, without certificates, and "API" if the pod's service account can read any."""
    roles = {it["metadata"]["name"]: it["rules"] for it in objects if it["kind"].endswith("Role")}
    readers = {
        subject["name"]
        for it in objects
        if it["kind"].endswith("RoleBinding")
        and any("secrets" in rule["resources"] for rule in roles[it["roleRef"]["name"]])
        for subject in it["subjects"]
    }
    found: dict[str, set[str]] = {}
    for it in objects:
        spec = it.get("spec", {})
        if template := spec.get("jobTemplate", it).get("spec", {}).get("template"):
            pod = template["spec"]
            secrets = found.setdefault(template["metadata"]["labels"]["app.kubernetes.io/component"], set())
            secrets.update(["API"] if pod.get("serviceAccountName") in readers else [])
            for volume in pod.get("volumes", []):
                for source in volume.get("projected", {"sources": [volume]})["sources"]:
                    if secret := source.get("secret"):
                        name = secret.get("secretName") or secret["name"]
                        secrets.update([f"{name}/{item['key']}" for item in secret.get("items", [])] or [name])
    return {component: {it for it in secrets if not it.endswith(".crt")} for component, secrets in found.items()}


@pytest.mark.parametrize(
    ("values", "first_node", "all_nodes"),
    [
        ({}, "sojourn-nodes/sojourn-eu-0.key", {"sojourn-nodes"}),
        (CERT_MANAGER, "sojourn-eu-0-tls/tls.key", {f"sojourn-eu-{ordinal}-tls/tls.key" for ordinal in range(3)}),
    ],
)
def test_each_pod_has_only_the_secrets_that_it_needs(values, first_node, all_nodes):
    objects = render(**values)
    assert secrets_by_component(objects) == {
        "node": NODE,
        "check": {*NODE, first_node},
        "controller": {"sojourn-controller", "sojourn-operator", *all_nodes},
        "forwarder": {"sojourn-forward-hook", "signing/secret"},
        "backup": {"sojourn-backup", "sojourn-keys/backup.key"},
        "restore": {"sojourn-operator", "sojourn-keys/backup.key"},
        "secrets": {"API"},
    }
    for it in objects:
        check_schema(it)
    assert "subPath" not in json.dumps(objects)


def test_certificate_of_the_controller_is_no_identity_in_the_cluster():
    certificates = {it["metadata"]["name"]: it["spec"] for it in render(**CERT_MANAGER) if it["kind"] == "Certificate"}
    assert "uris" not in certificates["sojourn-controller"]
    assert certificates["sojourn-controller"]["usages"] == ["digital signature", "server auth"]


def test_nodes_get_the_further_keys_that_their_settings_name():
    config = {"keys": {"other_id_key_files": ["/run/keys/id-2.key"]}}
    secrets = secrets_by_component(render(config=config, keys={"existingSecret": "own"}))
    assert secrets["node"] == {"own/cluster.key", "own/disk.key", "own/id.key", "own/id-2.key", "sojourn-passwords"}


def test_rendered_chart_has_no_controller_by_default_because_its_image_may_lack_one(tmp_path):
    reusing = shutil.copytree(CHART, tmp_path / "chart")
    shutil.copy(previous_chart() / "values.yaml", reusing)
    for objects in (render(isolateSecrets="auto"), render(reusing, isolateSecrets=None)):
        assert "controller" not in secrets_by_component(objects)
        assert secrets_by_component(objects)["node"] == {*NODE, "sojourn-nodes", "sojourn-operator"}
