"""Checks the Helm chart without a Kubernetes cluster."""

import re
import tomllib

import pytest
import yaml

from tests.manifests.schemas import check_schema
from tests.support import ROOT, tools
from tests.support.processes import run, run_combined

IMAGE = "--set=image.repository=registry.example/sojourn"
CHART = ROOT / "deploy/helm/sojourn"
# Values for `--set`, and a text that they must add to the manifests.
CHART_OPTIONS = {
    "tls.certManager.enabled=true,tls.certManager.issuerRef.name=ca,clients[0].name=shop,tls.extraNames={10.0.0.1}": (
        "sojourn://sojourn/node/main/sojourn-main-11"
    ),
    "dns.domain=eu.example,dns.externalDns=true": 'external-dns.kubernetes.io/hostname: "eu.example"',
    "serviceMonitor.enabled=true,autoscaling.enabled=true": "kind: ScaledObject",
    "redis.tls=false,zone.fromNodeLabel=false": '"allow_plaintext": true',
    "keys.existingSecret=k,passwords.existingSecret=p,tls.existingCaSecret=c": "--ca-secret=c",
    "config.engine.log_disk_bytes_max=1073741824,grants=# none": '"log_disk_bytes_max": 1073741824',
    "backup.enabled=true,backup.volume.persistentVolumeClaim.claimName=b": '"claimName":"b"',
}
# Values for `--set`, and a text that the error must contain.
WRONG_CHART_VALUES = {
    "image.repository=": "there is no public Sojourn image",
    "replica=4": "replica",
    "region=EU": "region",
    "replicas=13": "must not exceed maxReplicas",
    "join.secret=s": "needs join.seeds",
    "backup.enabled=true": "needs backup.volume",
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


@pytest.mark.parametrize("values", CHART_OPTIONS)
def test_option_renders_valid_objects(values):
    text = run_combined("helm", "template", "sojourn", CHART, IMAGE, f"--set={values}")
    assert CHART_OPTIONS[values] in text
    for it in filter(None, yaml.safe_load_all(text)):
        check_schema(it)


@pytest.mark.parametrize("values", WRONG_CHART_VALUES)
def test_wrong_value_is_rejected(values):
    assert WRONG_CHART_VALUES[values] in run_combined(
        "helm", "template", "sojourn", CHART, IMAGE, f"--set={values}", status=1
    )
