"""Lets KEDA grow and shrink a region under load, once for each trigger, and checks every session."""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager

import pytest

from tests.engines.kubernetes.engine import HERE, HOST_ADDRESS, IMAGE, TIMEOUT_S, Engine, wait_on_kubernetes
from tests.engines.kubernetes.load import Load, find_wrong_sessions
from tests.engines.kubernetes.readers import Readers
from tests.support import tools
from tests.support.processes import running

PROMETHEUS = f"{HOST_ADDRESS}:9090"
VALUES = {
    "image": {"repository": IMAGE},
    "region": "eu",
    "maxReplicas": 4,
    "clients": [{"name": "shop", "namespace": "shop-eu"}],
    # With this limit, a surge saturates a node, while the steady load stays far below the target even on a busy machine.
    "resources": {"requests": {"cpu": "250m"}, "limits": {"cpu": "250m"}},
    "serviceMonitor": {"enabled": True},
    "autoscaling": {
        "enabled": True,
        "prometheusAddress": f"http://{PROMETHEUS}",
        "cpuUtilization": 0.7,
        "queueDelaySeconds": 0.005,
        "metricsWindowSeconds": 20,
        "scaleOutSeconds": 15,
        "scaleInSeconds": 30,
    },
}
# For each trigger, a value that puts the other trigger's target out of reach.
TRIGGERS = {"cpu": "autoscaling.queueDelaySeconds=1", "queue_delay": "autoscaling.cpuUtilization=1"}

pytestmark = pytest.mark.scenario


def running_prometheus(engine: Engine) -> AbstractContextManager[object]:
    """Scrapes the pods that the ServiceMonitor selects, with the labels that the Prometheus operator would add."""
    monitor = engine.get("eu", "servicemonitor", "sojourn")["spec"]
    selector = ",".join(f"{label}={value}" for label, value in monitor["selector"]["matchLabels"].items())
    (service,) = engine.get("eu", "services", f"--selector={selector}")["items"]
    (port,) = (it["port"] for it in service["spec"]["ports"] if it["name"] == monitor["endpoints"][0]["port"])
    name = service["metadata"]["name"]
    # Debian's Prometheus has no Kubernetes service discovery.
    discovery = {"names": [f"{name}.eu.svc.cluster.local"], "type": "A", "port": port, "refresh_interval": "2s"}
    labels = {"namespace": "eu", "service": name}
    job = {
        "job_name": "sojourn",
        "scrape_interval": "2s",
        "dns_sd_configs": [discovery],
        "relabel_configs": [{"target_label": label, "replacement": value} for label, value in labels.items()],
    }
    home = engine.sandbox.home
    (home / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus", f"--web.listen-address={PROMETHEUS}"]
    return running(*engine.sandbox.command, "prometheus", *options, cwd=home, log=home / "prometheus.log")


@pytest.fixture(scope="module")
def application(engine: Engine, has_failed) -> Iterator[str]:
    """Installs KEDA, a region, Prometheus and the Express application. Returns the application's address."""
    tools.apt("prometheus")
    tools.go()
    engine.sandbox.run(HERE / "install-keda", tools.from_script(HERE / "build-keda"))
    engine.define_kind("monitoring.coreos.com", "v1", "ServiceMonitor")
    engine.import_express()
    engine.sandbox.run("kubectl", "create", "namespace", "shop-eu")
    (engine.sandbox.home / "values.yaml").write_text(json.dumps(VALUES))
    engine.helm("install", "eu", "--create-namespace", "--values=values.yaml")
    engine.kubectl("shop-eu", "apply", f"--filename={HERE / 'application.yaml'}")
    engine.kubectl("shop-eu", "wait", "pod/shop", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s")
    with running_prometheus(engine):
        yield engine.get("shop-eu", "pod", "shop")["status"]["podIP"]
    if has_failed():
        print(engine.kubectl("eu", "describe", "hpa"))
        print(engine.kubectl("keda", "logs", "deployment/keda-operator", "--tail=30"))


@pytest.fixture(scope="module", autouse=True)
def load(engine: Engine, application: str) -> Iterator[Load]:
    load = Load(engine.sandbox, [application], request_interval_s=0.1)
    load.start()
    yield load
    load.stop()


@pytest.fixture(scope="module", autouse=True)
def readers(engine: Engine, application: str) -> Iterator[Readers]:
    readers = Readers(engine)
    readers.create_sessions()
    with readers.checking():
        yield readers


def replica_count(engine: Engine) -> int:
    return engine.get("eu", "statefulset", "sojourn-eu")["spec"]["replicas"]


def average(metric: dict[str, str]) -> float:
    """Parses a Kubernetes quantity, such as 600m."""
    return float(metric["averageValue"].replace("m", "e-3"))


def wait_for_low_load(engine: Engine) -> None:
    """Waits until the autoscaler has both metrics, and both are below their targets."""

    def is_load_low() -> bool:
        autoscaler = engine.get("eu", "hpa", "keda-hpa-sojourn")
        targets = [it["external"]["target"] for it in autoscaler["spec"]["metrics"]]
        readings = [it["external"]["current"] for it in autoscaler["status"]["currentMetrics"] or []]
        return len(readings) == len(TRIGGERS) and all(
            average(reading) < average(target) for reading, target in zip(readings, targets, strict=True)
        )

    wait_on_kubernetes("the autoscaler sees a low load", is_load_low, ignore=(AssertionError, KeyError))


@pytest.mark.parametrize("trigger", TRIGGERS)
def test_region_grows_and_shrinks(engine: Engine, load: Load, readers: Readers, trigger: str) -> None:
    """The second run also adds a node under the name of a removed one."""
    values = ["--values=values.yaml", f"--set={TRIGGERS[trigger]}"]
    engine.helm("upgrade", "eu", *values)
    wait_for_low_load(engine)
    engine.wait_for_nodes(3)
    first_pods = engine.pod_uids("eu")

    load.phase = f"{trigger} surge"
    with readers.surging():
        wait_on_kubernetes("the autoscaler adds a pod", lambda: replica_count(engine) == 4)
        engine.wait_for_nodes(4)
        pods = engine.pod_uids("eu")
        engine.helm("upgrade", "eu", *values)
        assert replica_count(engine) == 4 and engine.pod_uids("eu") == pods, "the upgrade reset the replica count"

    load.phase = f"{trigger} scale-in"
    wait_on_kubernetes("the autoscaler removes a pod", lambda: replica_count(engine) == 3)
    # The preStop hook deletes the volume and removes the member only after a complete drain.
    engine.wait_for_nodes(3)
    assert engine.pod_uids("eu") == first_pods, "scaling restarted a pod"
    errors = Counter(error for phase, error in load.failures if phase == load.phase)
    assert errors.total() < load.requests[load.phase] / 10, errors


def test_no_session_is_lost_and_no_logout_is_undone(
    engine: Engine, application: str, load: Load, readers: Readers
) -> None:
    load.stop()
    states = Counter(session.state for session in load.sessions)
    print(f" Sessions: {dict(states)}. Reads: {dict(readers.outcomes)}.")
    print(f"{len(load.failures)} of {load.requests.total()} pages failed:", dict(Counter(load.failures)))
    assert states["live"] and states["logged out"], "the load created too few sessions"
    assert load.violations == []
    assert set(readers.outcomes) - {"error"} == {"correct"}
    assert find_wrong_sessions(engine, "eu", application, load.sessions) == []


def test_helm_takes_the_replica_count_back(engine: Engine) -> None:
    values = ["--values=values.yaml", "--set=autoscaling.enabled=false"]
    engine.helm("upgrade", "eu", *values)
    wait_on_kubernetes("the autoscaler is deleted", lambda: not engine.get("eu", "hpa")["items"])
    assert replica_count(engine) == 3
    engine.helm("upgrade", "eu", *values, "--set=replicas=4", "--force-conflicts")
    engine.wait_for_nodes(4)
