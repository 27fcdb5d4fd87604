"""What the tests of the cluster's access rules share."""

import json

from tests.support.processes import run
from tests.support.web import call_api

CREATE = "sojourn.session.v1.SessionService/Create"
SMALL = "membership.partition_count = 16\n"


def command(cluster, region, *words, status=0, timeout="20s"):
    """Runs the CLI in a region, and returns its JSON."""
    prefix = cluster.command_at(cluster.node_in(region))
    return json.loads(run(*prefix, *words, "--region", region, "--timeout", timeout, "--json", status=status) or "null")


def outcome(node, key, namespace="shop"):
    """Creates a session, and returns "OK" or the reason for the failure."""
    return json.loads(call_api(node.api_port, key, CREATE, {"namespace": namespace}).body).get("reason", "OK")


def outcomes(nodes, key, namespace="shop"):
    return {outcome(node, key, namespace) for node in nodes}


def key_id(key):
    return key.split("_")[1]


def stores_stale_save(node, name):
    with node.connect() as redis:
        return redis.pipeline([["SET", name, "1"], ["DEL", name], ["SET", name, "2"], ["EXISTS", name]])[-1] == 1
