"""Runs a region of deploy/kubernetes with the component `isolation`. Secrets stand in for cert-manager's CSI driver."""

import json
import secrets
import shutil
from pathlib import Path

import pytest

from tests.access.pki import NEW_KEY
from tests.engines.kubernetes.engine import IMAGE, TIMEOUT_S, Engine
from tests.engines.kubernetes.pod_secrets import readable_secrets
from tests.support import ROOT
from tests.support.processes import run

DOMAIN = "sojourn.svc.cluster.local"
PODS = [f"eu-{ordinal}" for ordinal in range(3)]
OPERATOR = "deployment/sojourn-operator"
FILES = ("ca.crt", "tls.crt", "tls.key")

pytestmark = pytest.mark.scenario


def store_certificate(engine: Engine, directory: Path, name: str, alternative_names: str) -> None:
    extensions = [f"subjectAltName={alternative_names}", "basicConstraints=CA:FALSE"]
    options = [word for extension in extensions for word in ("-addext", extension)]
    options += ["-CA", "ca.crt", "-CAkey", "ca.key", "-keyout", "tls.key", "-out", "tls.crt"]
    run("openssl", "req", "-x509", *NEW_KEY, "-subj", f"/CN={name}", *options, cwd=directory)
    engine.kubectl("sojourn", "create", "secret", "generic", name, *(f"--from-file={directory / it}" for it in FILES))


def pod_patch(kind: str, name: str, **spec: object) -> dict[str, object]:
    patch = {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": {"template": {"spec": spec}}}
    return {"target": {"kind": kind}, "patch": json.dumps(patch)}


def stand_in_patches() -> list[dict[str, object]]:
    sources = [{"secret": {"name": pod, "items": [{"key": it, "path": f"{pod}/{it}"} for it in FILES]}} for pod in PODS]
    node = {
        "name": "sojournd",
        # The test's image has no entry point, and three default requests do not fit on two cores.
        "command": ["/usr/bin/sojournd", "--config", "/etc/sojourn/sojournd.toml"],
        "resources": {"requests": {"cpu": "50m"}},
        "volumeMounts": [{"mountPath": "/run/certificate", "subPathExpr": "$(POD_NAME)"}],
    }
    certificates = {"name": "certificate", "csi": None, "projected": {"sources": sources}}
    operator = {"name": "operator", "csi": None, "secret": {"secretName": "operator"}}
    return [
        pod_patch("StatefulSet", "eu", containers=[node], volumes=[certificates]),
        pod_patch("Deployment", "sojourn-operator", volumes=[operator]),
    ]


def replace(path: Path, old: str, new: str) -> None:
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def cli(engine: Engine, *words: str) -> str:
    return engine.kubectl("sojourn", "exec", OPERATOR, "--", "sojourn", *words)


@pytest.fixture(scope="module")
def session(engine: Engine, version: str) -> str:
    """Prepares and applies the manifests, and returns the ID of a session."""
    home = engine.sandbox.home
    source = shutil.copytree(ROOT / "deploy/kubernetes", home / "kubernetes")
    base = source / "base"
    (base / "cluster.key").write_text(secrets.token_hex(32))
    replace(base / "kustomization.yaml", "newTag: latest", f"newTag: {version}")
    assert IMAGE in (base / "kustomization.yaml").read_text()
    replace(base / "sojournd.toml", "us-0.us.", "eu-1.eu.")
    replace(base / "sojournd.toml", "ap-0.ap.", "eu-2.eu.")
    for name in ("sojournd.toml", "node.yaml"):
        replace(base / name, "sojourn.example", DOMAIN)
    with (source / "eu/kustomization.yaml").open("a") as overlay:
        overlay.write(f"  - ../isolation\npatches: {json.dumps(stand_in_patches())}\n")

    engine.sandbox.run("kubectl", "create", "namespace", "sojourn")
    engine.sandbox.run("kubectl", "label", "namespace", "sojourn", "pod-security.kubernetes.io/enforce=restricted")
    authority = home / "authority"
    authority.mkdir()
    run("openssl", "req", "-x509", *NEW_KEY, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.crt", cwd=authority)
    store_certificate(engine, authority, "operator", "URI:sojourn://prod/client/operator")
    for pod in PODS:
        store_certificate(engine, authority, pod, f"URI:sojourn://prod/node/eu/{pod},DNS:{pod}.eu.{DOMAIN},DNS:sojourn")
    engine.sandbox.run("kubectl", "apply", "-k", "kubernetes/eu")
    for workload in ("statefulset/eu", OPERATOR):
        engine.kubectl("sojourn", "rollout", "status", workload, f"--timeout={TIMEOUT_S}s")
    return json.loads(cli(engine, "session", "create", "--json"))["session_id"]


@pytest.mark.usefixtures("session")
def test_only_the_operator_pod_has_the_operator_key(engine: Engine) -> None:
    (operator,) = engine.get("sojourn", "pods", "--selector=app=sojourn-operator")["items"]
    assert readable_secrets(engine, "sojourn", operator["metadata"]["name"]) == {"operator/tls.key"}
    readable = readable_secrets(engine, "sojourn", "eu-0")
    assert "operator/tls.key" not in readable and any(name.endswith("/cluster.key") for name in readable)


def test_key_rotation_restarts_the_pods_and_keeps_the_session(engine: Engine, session: str) -> None:
    options = ["--file", "kubernetes/base/cluster.key", "--install", "kubectl apply -k kubernetes/$NODE_REGION"]
    options += ["--status-command", f"kubectl -n sojourn exec {OPERATOR} -- sojourn keys status --json"]
    output = engine.sandbox.run("sojourn", "keys", "rotate", "signing", "--leaked", *options)
    assert "rotated the signing key on 3 nodes" in output
    engine.kubectl("sojourn", "rollout", "status", "statefulset/eu", f"--timeout={TIMEOUT_S}s")
    cli(engine, "session", "get", session)
