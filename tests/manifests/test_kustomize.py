"""Checks deploy/kubernetes without a Kubernetes cluster.

kubectl renders each region, which is checked against the schemas of Kubernetes and of the operators that it
uses. A node checks its configuration, with a certificate like the one that its pod is issued. `scale-in` works
on a real cluster, through a stand-in for kubectl.
"""

from __future__ import annotations

import os
import re
import secrets
import shutil
import tomllib
from pathlib import Path

import pytest
import yaml

from tests.manifests.schemas import Object, check_schema
from tests.support import ROOT, pages, tools
from tests.support.cluster import Cluster
from tests.support.processes import run, run_combined
from tests.support.web import fetch

REGIONS = ("eu", "us", "ap")


# Takes what kubectl takes, and writes it down. What is to run in a pod runs here.
STAND_IN = """#!/bin/sh -e
verb=$1
shift
"$KUBECTL" "$verb" --help "$@" >/dev/null
echo "$verb $*" >>calls
case $verb in
  get) if [ "$1" = statefulset ]; then cat nodes; elif [ -e is-isolated ]; then echo deployment.apps/"$2"; fi ;;
  exec) shift 2; "$@" ;;
  scale) [ ! -e has-changed ] ;;
esac
"""


@pytest.fixture(scope="module")
def kubectl():
    tools.conda("kubernetes-client=1.34")
    return shutil.which("kubectl")


@pytest.fixture
def source(tmp_path):
    """A copy of the manifests, with the secrets that the operator generates. A node reads them from `tmp_path`."""
    source = shutil.copytree(ROOT / "deploy/kubernetes", tmp_path / "kubernetes")
    for name, component, size in (("cluster.key", "base", 32), ("redis-password", "redis", 16)):
        for place in (tmp_path, source / component):
            (place / name).write_text(secrets.token_hex(size))
    return source


@pytest.fixture
def objects(kubectl, source, binaries, tmp_path):
    """Region eu with all optional components, added as docs/deploy/kustomize.md describes."""
    (create_key,) = pages.blocks("docs/deploy/kustomize.md", "sh", "Enable the HTTP port")
    run("sh", "-ec", create_key.replace("deploy/kubernetes", str(source)))
    shutil.copy(source / "http/api-keys.toml", tmp_path)
    with (source / "http/settings.yaml").open("a") as settings:
        settings.write('    [[http.gateway]]\n    name = "shop"\n    namespace = "shop"\n    cookie = "sid"\n')
    overlay = source / "eu/kustomization.yaml"
    overlay.write_text(overlay.read_text() + "  - ../http\n  - ../redis\n  - ../monitoring\n  - ../autoscaling\n")
    return render(kubectl, source, "eu")


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=4) as cluster:
        yield cluster.up()


def render(kubectl: str, source: Path, region: str) -> list[Object]:
    objects = list(yaml.safe_load_all(run(kubectl, "kustomize", region, cwd=source)))
    for it in objects:
        check_schema(it)
    check_names(region, objects)
    return objects


def of_kind(kind: str, objects: list[Object]) -> Object:
    """The only one of a kind."""
    (found,) = (it for it in objects if it["kind"] == kind)
    return found


def check_names(region: str, objects: list[Object]) -> None:
    """The region is in every place that names it. An installation finds its disks again, `data-eu-0` and so on."""
    nodes = of_kind("StatefulSet", objects)
    service = of_kind("Service", [it for it in objects if it["metadata"]["name"] != "sojourn"])
    assert nodes["metadata"]["name"] == nodes["spec"]["serviceName"] == service["metadata"]["name"] == region
    assert nodes["spec"]["volumeClaimTemplates"][0]["metadata"]["name"] == "data"
    hosts = {host for key, host in service["metadata"]["annotations"].items() if key.endswith("/hostname")}
    assert hosts == {f"{region}.sojourn.example"}, hosts


def check_configuration(region: str, objects: list[Object], built: Path, folder: Path) -> None:
    """A pod beyond those that were there at first would start."""
    name = f"{region}-3"
    pod = of_kind("StatefulSet", objects)["spec"]["template"]["spec"]
    (asked,) = (it["csi"]["volumeAttributes"] for it in pod["volumes"] if it["name"] == "certificate")
    uri = asked["csi.cert-manager.io/uri-sans"].replace("${POD_NAME}", name)
    host, *service_names = asked["csi.cert-manager.io/dns-names"].replace("${POD_NAME}", name).split(",")
    assert "sojourn.${POD_NAMESPACE}.svc.cluster.local" in service_names, service_names
    endpoints = next(it["value"] for it in pod["containers"][0]["env"] if it["name"] == "SOJOURN_ENDPOINTS")
    assert endpoints.replace("$(POD_NAME)", name).replace("$(REGION)", region) == f"{host}:7001", endpoints

    new = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]
    run(*new, "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.crt", cwd=folder)
    new += ["-CA", "ca.crt", "-CAkey", "ca.key", "-subj", "/CN=node", "-keyout", "tls.key", "-out", "tls.crt"]
    new += [
        "-addext",
        "basicConstraints=critical,CA:FALSE",
        "-addext",
        f"subjectAltName=URI:{uri},DNS:{host}",
    ]
    run(*new, "-addext", "extendedKeyUsage=serverAuth,clientAuth", cwd=folder)

    text = next(it["data"]["sojournd.toml"] for it in objects if "sojournd.toml" in it.get("data", {}))
    text = re.sub("/run/(certificate|cluster-key|redis|http)", str(folder), text)
    # Nobody's DNS has the seeds.
    text = re.sub(r"\w+-0\.\w+\.sojourn\.example", "127.0.0.1", text)
    (folder / "sojournd.toml").write_text(text)
    command = (built / "sojournd", "--config", "sojournd.toml", "--check")
    run(*command, cwd=folder, env={"POD_NAME": name, "REGION": region})


@pytest.mark.parametrize("region", REGIONS)
def test_region_renders_a_valid_configuration(kubectl, source, binaries, tmp_path, region):
    check_configuration(region, render(kubectl, source, region), binaries, tmp_path)


def test_components_render_a_valid_configuration(objects, binaries, tmp_path):
    check_configuration("eu", objects, binaries, tmp_path)


@pytest.mark.parametrize("name", ["issuer.yaml", "client.yaml", "application.yaml"])
def test_example_matches_its_schema(name):
    check_schema(yaml.safe_load((ROOT / "deploy/kubernetes" / name).read_text()))


def test_autoscaler_owns_the_replica_count(objects):
    assert "replicas" not in of_kind("StatefulSet", objects)["spec"]
    assert of_kind("ScaledObject", objects)["spec"]["scaleTargetRef"]["name"] == "eu"


def test_isolation_takes_the_operator_certificate_from_the_nodes(kubectl: str, source: Path) -> None:
    overlay = source / "eu/kustomization.yaml"
    overlay.write_text(overlay.read_text() + "  - ../redis\n  - ../isolation\n")
    objects = render(kubectl, source, "eu")
    nodes, operator = (of_kind(kind, objects) for kind in ("StatefulSet", "Deployment"))
    node_pod, operator_pod = (it["spec"]["template"]["spec"] for it in (nodes, operator))
    assert "operator" not in str(node_pod)
    assert {it["name"] for it in node_pod["volumes"]} == {"configuration", "cluster-key", "certificate", "redis"}
    assert [it["name"] for it in operator_pod["volumes"]] == ["operator"]
    assert operator["metadata"]["namespace"] == nodes["metadata"]["namespace"]
    assert operator_pod["containers"][0]["image"] == node_pod["containers"][0]["image"]


def test_base_has_no_http_port(kubectl: str, source: Path) -> None:
    assert not re.search(r"\b7301\b", str(render(kubectl, source, "eu")))


@pytest.mark.parametrize(("name", "port", "file"), [("redis", 6379, "redis-password"), ("http", 7301, "api-keys.toml")])
def test_port_component(objects: list[Object], name: str, port: int, file: str) -> None:
    """The port is configured, exposed and admitted, and its credentials are mounted."""
    text = next(it["data"]["sojournd.toml"] for it in objects if "sojournd.toml" in it.get("data", {}))
    assert tomllib.loads(text)[name]["listen"] == f"0.0.0.0:{port}", text
    service = of_kind("Service", [it for it in objects if it["metadata"]["name"] == "sojourn"])
    assert port in [it["port"] for it in service["spec"]["ports"]], service
    assert [{"port": port}] in [rule["ports"] for rule in of_kind("NetworkPolicy", objects)["spec"]["ingress"]]
    secret = of_kind("Secret", [it for it in objects if file in it.get("data", {})])
    volume = {"name": name, "secret": {"secretName": secret["metadata"]["name"]}}
    assert volume in of_kind("StatefulSet", objects)["spec"]["template"]["spec"]["volumes"]


def test_probes_and_metrics_exist(objects: list[Object], cluster: Cluster) -> None:
    """A node answers the probes, and has the figures that the autoscaler asks for."""
    container = of_kind("StatefulSet", objects)["spec"]["template"]["spec"]["containers"][0]
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        path = container[probe]["httpGet"]["path"]
        response = fetch(cluster.nodes[0].operations_port, path)
        assert response.status == 200 and response.body, probe
    triggers = of_kind("ScaledObject", objects)["spec"]["triggers"]
    figures = {name for it in triggers for name in re.findall(r"sojourn_\w+", it["metadata"]["query"])}
    assert len(figures) == 3, figures
    metrics = fetch(cluster.nodes[0].operations_port, "/metrics").body.decode()
    for name in figures:
        assert re.search(rf"^{name}[ {{]", metrics, re.MULTILINE), f"a node has no {name}"


def test_scale_in(source: Path, kubectl: str, cluster: Cluster) -> None:
    """The last of four nodes is removed, however often the script is ended; of three, none is."""
    folder = cluster.directory
    (folder / "kubectl").write_text(STAND_IN)
    (folder / "kubectl").chmod(0o755)
    tls = folder / "sojourn-data/tls"
    env = {
        "PATH": f"{folder}:{os.environ['PATH']}",
        "KUBECTL": str(kubectl),
        "SOJOURN_ENDPOINTS": f"127.0.0.1:{cluster.nodes[0].grpc_port}",
        "SOJOURN_CA": str(tls / "ca.pem"),
        "SOJOURN_CERT": str(tls / "client.pem"),
        "SOJOURN_KEY": str(tls / "client.key"),
    }
    calls, nodes = folder / "calls", folder / "nodes"

    def scale_in(expected: int = 0) -> tuple[str, list[str]]:
        calls.unlink(missing_ok=True)
        said = run_combined(source / "scale-in", "eu", cwd=folder, env=env, status=expected)
        return said, calls.read_text().splitlines()

    asks = "get statefulset eu --output jsonpath={.spec.replicas}"
    nodes.write_text("3")
    said, made = scale_in(expected=1)
    assert "each partition needs 3" in said and made == [asks], made

    nodes.write_text("4")
    removes = [
        asks,
        "get deployment sojourn-operator --ignore-not-found --output name",
        "exec eu-0 -- sojourn node remove eu-3 --yes --wait 1h",
        "delete pvc data-eu-3 --ignore-not-found --wait=false",
        "scale statefulset eu --current-replicas 4 --replicas 3",
    ]
    said, made = scale_in()
    assert "already removed" not in said and made == removes, made
    (folder / "is-isolated").touch()
    removes[2] = removes[2].replace("eu-0", "deployment.apps/sojourn-operator")
    said, made = scale_in()
    assert "eu-3 is already removed" in said and made == removes, made
    (folder / "has-changed").touch()
    said, made = scale_in(expected=1)
    assert "has changed" in said and made == [*removes, "delete pod eu-3 --wait=false"], made
