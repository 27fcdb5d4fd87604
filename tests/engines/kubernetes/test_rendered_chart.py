"""Operates a region with `helm template` and `kubectl apply`."""

import json

import pytest

from tests.engines.kubernetes.engine import GRANTS, GUIDE, IMAGE, TIMEOUT_S, Engine

AUTOSCALING = {"autoscaling": {"enabled": True}, "serviceMonitor": {"enabled": True}}
SETUP_JOBS = "--selector=sojourn/setup=sojourn"

pytestmark = pytest.mark.scenario


def write_values(engine: Engine, **values: object) -> None:
    common = {"image": {"repository": IMAGE}, "region": "eu", "http": {"enabled": True}, "grants": GRANTS}
    (engine.sandbox.home / "values.yaml").write_text(json.dumps(common | {"isolateSecrets": True} | values))


def apply(engine: Engine) -> None:
    engine.follow(GUIDE, "Rendered manifests", {"kubectl create namespace eu\n": ""})


def wait_for_setup(engine: Engine) -> None:
    engine.kubectl("eu", "wait", "job", SETUP_JOBS, "--for=condition=Complete", f"--timeout={TIMEOUT_S}s")


def test_rendered_chart_starts(engine: Engine) -> None:
    engine.define_kind("keda.sh", "v1alpha1", "ScaledObject")
    engine.define_kind("monitoring.coreos.com", "v1", "ServiceMonitor")
    write_values(engine)
    engine.follow(GUIDE, "Rendered manifests")
    wait_for_setup(engine)
    engine.wait_for_nodes(3)
    assert engine.create_session(engine.follow(GUIDE, "API keys")).status == 200


def test_autoscaling_keeps_the_replica_count(engine: Engine) -> None:
    pods = engine.pod_uids("eu")
    for values in ({}, AUTOSCALING):
        write_values(engine, **values)
        apply(engine)
        assert engine.get("eu", "statefulset", "sojourn-eu")["spec"]["replicas"] == 3
        wait_for_setup(engine)
    engine.kubectl("eu", "scale", "statefulset/sojourn-eu", "--replicas=4")
    engine.follow(GUIDE, "Upgrade rendered manifests")
    engine.wait_for_nodes(4)
    assert pods < engine.pod_uids("eu")


def test_invalid_grants_do_not_reach_the_nodes(engine: Engine) -> None:
    settings = engine.get("eu", "configmap", "sojourn")["data"]
    write_values(engine, **AUTOSCALING, grants=GRANTS.replace('"app"', '"ap"'))
    engine.follow(GUIDE, "Upgrade rendered manifests", {"2m": "10s"}, status=1)
    engine.wait_for_log("--selector=app.kubernetes.io/component=secrets", "invalid grants")
    assert engine.get("eu", "configmap", "sojourn")["data"] == settings


def test_used_volumes_get_no_new_keys(engine: Engine) -> None:
    """Only the volumes remain, so the new pods look exactly like those of a first install."""
    engine.kubectl("eu", "delete", "statefulset,job,secret", "--all", "--cascade=foreground")
    # This claim would have no pod, which would be enough for the job to fail.
    engine.kubectl("eu", "delete", "pvc", "data-sojourn-eu-3")
    write_values(engine)
    apply(engine)
    engine.wait_for_log("--selector=app.kubernetes.io/component=secrets", "has data volumes that depend on it")
    assert engine.get("eu", "secrets")["items"] == []
