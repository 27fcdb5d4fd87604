"""Clusters with the guides' configuration, and the third-party software that uses their HTTP ports."""

from pathlib import Path

import pytest

from tests.http_api.guides import grants, node_config
from tests.support import ROOT, tools
from tests.support.cluster import Cluster
from tests.support.nodejs import copy_scripts
from tests.support.ports import reserve_ports

# Later releases of Connect, Protobuf-ES and oidc-provider need Node.js 22.
NPM = [
    "@bufbuild/protobuf@2.9.0",
    "@bufbuild/protoc-gen-es@2.9.0",
    "@connectrpc/connect@2.1.2",
    "@connectrpc/connect-node@2.1.2",
    "@seriousme/openapi-schema-validator@2.11.0",
    "ajv@8.21.0",
    "express-session@1.19.0",
    "jose@6.3.1",
    "oidc-provider@8.8.1",
    "ws@8.18.3",
]
# Further providers and gateways, for the cases that the guides' configuration does not cover.
SECURE_CONFIG = """
[[http.oidc_provider]]
name = "sub-only"
issuer = "{issuer}"
client_id = "sub-only"
namespace = "shop"
ca_file = "{ca_file}"

[[http.oidc_provider]]
name = "no-grant"
issuer = "{issuer}"
client_id = "shop"
namespace = "shop"
ca_file = "{ca_file}"

[[http.gateway]]
name = "anonymous"
namespace = "shop"
cookie = "connect.sid"
cookie_format = "express"
login_level_min = 0

[http]
tls = true

[access]
grants_file = "{grants_file}"
"""
SECURE_GRANTS = """
[[grant]]
client = "client"
namespaces = ["*"]
roles = ["app", "admin", "operate"]

[[grant]]
client = "oidc.sub-only"
namespaces = ["shop"]
roles = ["app"]
"""


def secure_config(cluster, issuer):
    """The guides' configuration and grants, with TLS and access control."""
    ca_file = cluster.data / "tls/ca.pem"
    grants_file = cluster.directory / "grants.toml"
    grants_file.write_text(grants() + SECURE_GRANTS)
    config = node_config().replace('"https://sso.example.com"', f'"{issuer}"\nca_file = "{ca_file}"')
    return config + SECURE_CONFIG.format(issuer=issuer, ca_file=ca_file, grants_file=grants_file)


@pytest.fixture(scope="session", autouse=True)
def command_line_clients():
    tools.apt("curl", "jq")
    tools.conda("buf=1.66.0")
    tools.conda("grpcurl=1.9.3")


@pytest.fixture(scope="module")
def scripts(directory):
    (directory / "proto").symlink_to(ROOT / "proto")
    return copy_scripts(Path(__file__).parent, directory, *NPM)


@pytest.fixture(scope="module")
def issuer():
    return f"https://127.0.0.1:{reserve_ports()}"


@pytest.fixture(scope="module")
def plain_cluster(binaries, directory, issuer):
    with Cluster(binaries, directory / "plain", eu=1, us=1) as cluster:
        yield cluster.up(config=node_config().replace("https://sso.example.com", issuer))


@pytest.fixture(scope="module")
def cluster(binaries, directory, issuer):
    """A cluster with TLS and access control."""
    with Cluster(binaries, directory / "secure", eu=1, us=1) as cluster:
        yield cluster.up(config=secure_config(cluster, issuer))
