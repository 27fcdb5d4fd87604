"""Each module gets its own Kubernetes cluster."""

from pathlib import Path

import pytest

from tests.engines.kubernetes.engine import HERE, Engine
from tests.support import ROOT, tools
from tests.support.processes import run


def unpack_containerd(directory: Path) -> None:
    """Installing the package would start a daemon on the host."""
    run("apt-get", "-qq", "download", "containerd", cwd=directory)
    run("dpkg", "--extract", *directory.glob("*.deb"), directory)


@pytest.fixture(scope="module")
def engine(sandbox, binaries, version, has_failed):
    tools.apt("binutils", "busybox-static", "containernetworking-plugins", "nftables", "openssl")
    tools.conda("kubernetes-server=1.34", "kubernetes-client=1.34", tools.HELM, "coredns=1.8.4", "etcd=3", "runc=1")
    tools.add_to_path(
        tools.cached("containerd", Path("/etc/debian_version").read_text(), unpack_containerd) / "usr/bin"
    )
    sandbox.run(HERE / "start-engine")
    # The guides' commands name the chart by its path in the repository.
    (sandbox.home / "deploy").symlink_to(ROOT / "deploy")
    engine = Engine(sandbox)
    engine.import_sojourn(binaries, version)
    print("Kubernetes is up.", flush=True)
    yield engine
    if has_failed():
        print(sandbox.run("kubectl", "get", "pods,pvc", "--all-namespaces"))
        print(sandbox.run("kubectl", "events", "--all-namespaces", "--types=Warning"))
        logs = "kubectl -n eu logs --selector app.kubernetes.io/name=sojourn --all-containers --prefix --ignore-errors"
        print(sandbox.shell(logs, status=None))
