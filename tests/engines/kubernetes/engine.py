"""Operates the Kubernetes cluster in the sandbox."""

import base64
import json
import ssl
import subprocess
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from tests.support import ROOT, tools
from tests.support.pages import blocks, substitute
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.sandbox import Sandbox
from tests.support.web import Response, fetch

HERE = Path(__file__).resolve().parent
CHART = str(ROOT / "deploy/helm/sojourn")
TIMEOUT_S = 300
GUIDE = "docs/deploy/kubernetes.md"
IMAGE = "registry.example/sojourn"
CONTROLLER = "deployment/sojourn-controller"
SERVICE = "sojourn.eu.svc.cluster.local"
# The address at which pods reach the sandbox itself. See start-engine.
HOST_ADDRESS = "10.77.0.1"
GRANTS = "".join(
    f'[[grant]]\nclient = "{client}"\nnamespaces = ["shop", "redis"]\nroles = ["app"]\n'
    for client in ("shop", "default")
)

wait_on_kubernetes = partial(wait_until, timeout=TIMEOUT_S, interval=1)


class Engine:
    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox

    def kubectl(self, namespace: str, *arguments: str, stdin: str = "") -> str:
        """Runs kubectl in a namespace."""
        return self.sandbox.run("kubectl", "--namespace", namespace, *arguments, stdin=stdin)

    def get(self, namespace: str, *arguments: str) -> Any:
        """Returns an object or a list from the Kubernetes API."""
        return json.loads(self.kubectl(namespace, "get", *arguments, "--output=json"))

    def import_sojourn(self, binaries: Path, tag: str) -> None:
        files = self.sandbox.home / f"sojourn-{tag}"
        run(ROOT / "deploy/container/files", binaries, files)
        self.sandbox.run(HERE / "import-image", files / "image", f"{IMAGE}:{tag}")

    def define_kind(self, group: str, version: str, kind: str) -> None:
        """Lets Kubernetes store an operator's objects. The operator itself does not run."""
        plural = f"{kind.lower()}s"
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        definition = {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.{group}"},
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": {"kind": kind, "plural": plural},
                "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
            },
        }
        self.kubectl("eu", "create", "--filename=-", stdin=json.dumps(definition))

    def import_express(self) -> None:
        """Imports the image of application.yaml."""
        modules = tools.npm("express@4.22.3", "express-session@1.19.0", "connect-redis@9.0.0", "redis@5.12.5")
        self.sandbox.run(HERE / "import-express", modules)

    def helm(self, action: str, region: str, *arguments: str, status: int = 0) -> str:
        """Installs or upgrades a region, and waits until it is ready."""
        command = ["helm", action, "sojourn", CHART, "--namespace", region, "--wait", f"--timeout={TIMEOUT_S}s"]
        return self.sandbox.run(*command, *arguments, status=status, stderr=subprocess.STDOUT)

    def follow(self, page: str, heading: str, changes: Mapping[str, str] | None = None, status: int = 0) -> str:
        """Runs the commands under a heading of the manual, and returns all of their output."""
        (script,) = blocks(page, "sh", heading)
        if changes:
            assert all(text in script for text in changes), f"the commands under {heading} have changed"
            script = substitute(script, changes)
        return self.sandbox.run("bash", "-euo", "pipefail", "-c", script, status=status, stderr=subprocess.STDOUT)

    def secret(self, namespace: str, name: str) -> dict[str, str]:
        """Returns the decoded entries of a Secret."""
        return {
            key: base64.b64decode(text).decode() for key, text in self.get(namespace, "secret", name)["data"].items()
        }

    def members(self) -> list[dict[str, Any]]:
        """Returns the members that have not been removed."""
        listed = json.loads(self.kubectl("eu", "exec", CONTROLLER, "--", "sojourn", "members", "--json"))
        return [member for member in listed["members"] if member["state"] != "removed"]

    def pod_uids(self, region: str) -> set[str]:
        """Returns the UIDs of the region's node pods."""
        pods = self.get(region, "pods", "--selector=app.kubernetes.io/component=node")["items"]
        return {pod["metadata"]["uid"] for pod in pods}

    def wait_for_nodes(self, count: int) -> None:
        """Waits until eu has exactly this many ready pods, volumes and active members."""

        def has_converged() -> bool:
            status = self.get("eu", "statefulset", "sojourn-eu")["status"]
            if status["replicas"] != count or status.get("readyReplicas") != count:
                return False
            volumes = self.get("eu", "pvc", "--selector=sojourn/region=eu")["items"]
            states = [member["state"] for member in self.members() if member["region"] == "eu"]
            return len(volumes) == count and states == ["active"] * count

        wait_on_kubernetes(f"eu has {count} nodes", has_converged)

    def connect_to_redis(self, region: str, host: str) -> ssl.SSLSocket:
        """Opens a TLS connection that trusts only the CA certificate in the application's Secret."""
        return self.sandbox.connect_tls(host, 6379, self.secret(f"shop-{region}", "sojourn-client-shop")["ca.crt"])

    def wait_for_log(self, pods: str, text: str) -> None:
        """Waits until a pod of eu, given by its name or a selector, has logged the text."""
        wait_on_kubernetes(
            f"{pods} logs {text!r}", lambda: text in self.kubectl("eu", "logs", pods), ignore=(AssertionError,)
        )

    def fetch(
        self,
        path: str,
        headers: Mapping[str, str] | None = None,
        body: str = "",
        *,
        host: str = SERVICE,
        port: int = 7301,
    ) -> Response:
        """Sends an HTTPS request to eu, and verifies the host name against the region's CA."""
        connection = self.sandbox.connect_tls(host, port, self.secret("eu", "sojourn-operator")["ca.crt"])
        return fetch(connection, path, (headers or {}).items(), body.encode() or None)

    def create_session(self, api_key: str, host: str = SERVICE, **fields: object) -> Response:
        headers = {"Authorization": f"Bearer {api_key}", "Content-Type": "application/json"}
        body = json.dumps({"namespace": "shop", **fields})
        return self.fetch("/sojourn.session.v1.SessionService/Create", headers, body, host=host)

    def wait_for_key(self, api_key: str, status: int) -> None:
        """Waits until each node of eu responds to the key with this status. The kubelet updates Secrets with a delay."""
        hosts = [f"sojourn-eu-{ordinal}.sojourn-nodes.eu.svc.cluster.local" for ordinal in range(3)]
        wait_on_kubernetes(
            f"the key gets status {status}",
            lambda: all(self.create_session(api_key, host).status == status for host in hosts),
        )
