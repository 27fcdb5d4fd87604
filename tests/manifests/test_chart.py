"""Checks the Helm chart without a Kubernetes cluster."""

import json
import re
import shutil
import tomllib

import pytest
import yaml

from tests.manifests.previous_chart import previous_chart
from tests.manifests.schemas import check_schema
from tests.support import ROOT, tools
from tests.support.processes import run, run_combined

IMAGE = "--set=image.repository=registry.example/sojourn"
CHART = ROOT / "deploy/helm/sojourn"
VERSION_LABEL = "app.kubernetes.io/version"
AUTOSCALING = "serviceMonitor.enabled=true,autoscaling.enabled=true"
# Values for `--set`, and a text that they must add to the manifests.
CHART_OPTIONS = {
    "tls.certManager.enabled=true,tls.certManager.issuerRef.name=ca,clients[0].name=shop,tls.extraNames={10.0.0.1}": (
        "sojourn://sojourn/node/main/sojourn-main-11"
    ),
    "dns.domain=eu.example,dns.externalDns=true": 'external-dns.kubernetes.io/hostname: "eu.example"',
    AUTOSCALING: "kind: ScaledObject",
    "redis.tls=false,zone.fromNodeLabel=false": '"allow_plaintext": true',
    "keys.existingSecret=k,passwords.existingSecret=p,tls.existingCaSecret=c": "--ca-secret=c",
    "config.engine.log_disk_bytes_max=1073741824,grants=# none": '"log_disk_bytes_max": 1073741824',
    "backup.enabled=true,backup.volume.persistentVolumeClaim.claimName=b": '"claimName":"b"',
}
# Options that the previous release lacks.
NEWER_CHART_OPTIONS = {
    "http.tlsSecret=public": '"cert_file": "/run/sojourn-http-tls/tls.crt"',
    "operations.tls=true,serviceMonitor.enabled=true": "serverName: sojourn.default.svc.cluster.local",
    f"{AUTOSCALING},autoscaling.scaleInSeconds=3600": "stabilizationWindowSeconds: 3600",
    f"{AUTOSCALING},resources.limits.cpu=500m": "/ clamp_max(sojourn_cores, 500 / 1000))",
    f"{AUTOSCALING},resources.limits.cpu=2": "/ clamp_max(sojourn_cores, 2))",
    "config.api.health_tls=true": "scheme: HTTPS",
    "backup.enabled=true,backup.keepFor=30d,backup.s3.url=s3://b/,backup.s3.caSecret=c": '"s3://b/main"',
    "restore.id=1,restore.from=us,backup.s3.url=s3://b,backup.s3.serviceAccountAnnotations.role=r": '{"role":"r"}',
}
# Values for `--set`, and a text that the error must contain.
WRONG_CHART_VALUES = {
    "image.repository=": "there is no public Sojourn image",
    "replica=4": "replica",
    "region=EU": "region",
    "replicas=13": "must not exceed maxReplicas",
    "autoscaling.scaleInSeconds=3601": "scaleInSeconds",
    "join.secret=s": "needs join.seeds",
    "backup.enabled=true": "needs backup.volume",
    "restore.id=1": "restore.id needs backup.volume or backup.s3.url",
    "http.enabled=false,http.tlsSecret=public": "needs the HTTP port",
    "http.tlsSecret=public,config.http.cert_file=/c": "use only one of",
}


@pytest.fixture(scope="module", autouse=True)
def helm():
    tools.conda(tools.HELM)


def test_lint_chart():
    run("helm", "lint", "--strict", CHART, IMAGE)


def test_chart_has_the_workspace_version():
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    metadata = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert metadata["version"] == metadata["appVersion"] == version


def test_each_value_is_documented():
    reference = (ROOT / "docs/reference/helm-values.md").read_text()
    keys = yaml.safe_load((CHART / "values.yaml").read_text())
    assert [key for key in keys if not re.search(rf"`{key}[`.]", reference)] == []


@pytest.mark.parametrize(("values", "expected"), (CHART_OPTIONS | NEWER_CHART_OPTIONS).items())
def test_option_renders_valid_objects(values, expected):
    text = run_combined("helm", "template", "sojourn", CHART, IMAGE, f"--set={values}")
    assert expected in text
    for it in filter(None, yaml.safe_load_all(text)):
        check_schema(it)


@pytest.mark.parametrize("values", WRONG_CHART_VALUES)
def test_wrong_value_is_rejected(values):
    assert WRONG_CHART_VALUES[values] in run_combined(
        "helm", "template", "sojourn", CHART, IMAGE, f"--set={values}", status=1
    )


def render(chart, values):
    """Returns the objects by kind and name."""
    text = run("helm", "template", "sojourn", chart, IMAGE, f"--set={values}")
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in filter(None, yaml.safe_load_all(text))}


@pytest.mark.parametrize(
    ("values", "http_ports"),
    [
        ("http.enabled=auto", set()),
        ("http.enabled=true", {7301}),
        ("config.http.listen=[::]:8443", {8443}),
        ("config.http.listen=127.0.0.1:8443", set()),
    ],
)
def test_service_and_network_policy_carry_the_http_port(values, http_ports):
    objects = render(CHART, f"{values},clients[0].name=shop,clients[0].namespace=shop")
    assert {it["port"] for it in objects["Service/sojourn"]["spec"]["ports"]} == {6379, 7001} | http_ports
    rules = objects["NetworkPolicy/sojourn"]["spec"]["ingress"]
    assert {rule["ports"][0]["port"] for rule in rules if '"shop"' in json.dumps(rule)} == {6379} | http_ports


@pytest.mark.parametrize("domain", ["", "eu.example"])
def test_clients_can_route_to_the_host_that_a_pod_advertises(domain):
    objects = render(
        CHART, f"dns.domain={domain},tls.certManager.enabled=true,tls.certManager.issuerRef.name=ca,http.enabled=true"
    )
    settings = json.loads(objects["ConfigMap/sojourn"]["data"]["settings.json"])
    # With a wildcard address, the HTTP port advertises the host of `node.advertise`.
    assert settings["http"] == {"listen": "0.0.0.0:7301"}
    host = settings["node"]["advertise"].format(name="sojourn-main-3").removesuffix(":7001")
    assert host in objects["Certificate/sojourn-main-3-tls"]["spec"]["dnsNames"]


def test_cache_utilization_is_accepted_and_ignored() -> None:
    scalers = [
        render(CHART, values)["ScaledObject/sojourn"]
        for values in (AUTOSCALING, f"{AUTOSCALING},autoscaling.cacheUtilization=0.5")
    ]
    assert scalers[0] == scalers[1]


def test_values_of_the_previous_release_keep_their_settings_and_ports(tmp_path):
    """`helm upgrade --reuse-values` renders the new templates with the old values.yaml."""
    reusing = shutil.copytree(CHART, tmp_path / "chart")
    shutil.copy(previous_chart() / "values.yaml", reusing)
    values = ",".join(option for option in CHART_OPTIONS if "certManager" not in option)
    before = render(previous_chart(), values)
    for chart in (CHART, reusing):
        after = render(chart, values)
        for name in ("ConfigMap/sojourn", "Service/sojourn", "Service/sojourn-nodes", "NetworkPolicy/sojourn"):
            before[name]["metadata"]["labels"][VERSION_LABEL] = after[name]["metadata"]["labels"][VERSION_LABEL]
            assert after[name] == before[name]
    assert render(reusing, values)["ScaledObject/sojourn"] == render(CHART, values)["ScaledObject/sojourn"]
