"""Finds out which secrets a running pod can read."""

from pathlib import Path

from tests.engines.kubernetes.engine import Engine

# Each of these would let a service account obtain a Secret.
RISKY_RESOURCES = ("secrets", "pods", "serviceaccounts", "nodes/proxy", "*")


def pod_files(engine: Engine, namespace: str, pod: str) -> dict[str, bytes]:
    """The files of all volumes that the kubelet has set up for the pod, whichever container mounts them."""
    uid = engine.get(namespace, "pod", pod)["metadata"]["uid"]
    volumes = engine.sandbox.path(Path("/var/lib/kubelet/pods", uid, "volumes"))
    # The other volumes are the data. The kubelet stages updates in directories whose names start with two dots.
    files = (path for path in volumes.glob("*/*/*") if "local-volume" not in str(path) and path.is_file())
    return {f"{path.parent.name}/{path.name}": path.read_bytes() for path in files}


def readable_secrets(engine: Engine, namespace: str, pod: str) -> set[str]:
    """The entries of the namespace's Secrets that are in the pod's files, as SECRET/ENTRY. Certificates are public."""
    account = engine.get(namespace, "pod", pod)["spec"]["serviceAccountName"]
    rules = engine.kubectl(namespace, "auth", "can-i", "--list", f"--as=system:serviceaccount:{namespace}:{account}")
    assert [rule for rule in rules.splitlines() if rule.startswith(RISKY_RESOURCES)] == []
    files = pod_files(engine, namespace, pod).values()
    secrets = engine.get(namespace, "secrets", "--field-selector=type=Opaque")["items"]
    return {
        f"{name}/{entry}"
        for name in (secret["metadata"]["name"] for secret in secrets)
        for entry, text in engine.secret(namespace, name).items()
        if not entry.endswith(".crt") and any(text.encode() in content for content in files)
    }
