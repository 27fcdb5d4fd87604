"""Key files and access tokens, as an operator and an application see them."""

import base64
import json
import re
import secrets
import shutil
import signal

from tests.support.polling import wait_until
from tests.support.web import fetch

TOKENS = "sojourn.token.v1.TokenService"


def new_key(path):
    path.write_text(secrets.token_hex(32))
    return path


def configure(node, **settings):
    """Sets or, with None, removes settings of `[keys]`."""
    text = node.config.read_text()
    for name, value in settings.items():
        text = re.sub(rf"(?m)^keys\.{name} = .*\n", "", text)
        text = text if value is None else f"keys.{name} = {json.dumps(value, default=str)}\n{text}"
    node.config.write_text(text)


def install(source, name, nodes):
    for node in nodes:
        shutil.copy(source, node.directory / f"{name}.new")
        (node.directory / f"{name}.new").replace(node.directory / name)
        if node.is_serving:
            node.process.send_signal(signal.SIGHUP)


def install_command(cluster, name):
    """The value of `--install`. The signal only saves the wait for the next reload."""
    nodes = cluster.data / "nodes"
    signals = "".join(f"{node.name}) kill -HUP {node.process.pid};; " for node in cluster.nodes)
    return f'cp "$KEY_FILE" {nodes}/$NODE_NAME/{name} && case $NODE_NAME in {signals}esac'


def loaded_keys(cluster):
    """The keys of each node that responds."""
    nodes = json.loads(cluster.cli("keys", "status", "--json"))["nodes"]
    return {node["name"]: node["keys"] for node in nodes if "keys" in node}


def wait_for_change(cluster, before, nodes):
    def have_changed():
        now = loaded_keys(cluster)
        return all(now.get(node.name) not in (None, before[node.name]) for node in nodes)

    wait_until("the nodes have loaded the file", have_changed, interval=0.1)


def key_id(token):
    return json.loads(base64.urlsafe_b64decode(token.split(".")[0] + "=="))["kid"]


def published_key_ids(port):
    return {key["kid"] for key in json.loads(fetch(port, "/.well-known/jwks.json").body)["keys"]}


def mint(api, session_id, lifetime_ms=0):
    return api.call("Mint", TOKENS, sessionId=session_id, audience="api", lifetimeMs=lifetime_ms)["accessToken"]


def is_active(api, token):
    return api.call("Introspect", TOKENS, accessToken=token).get("active", False)
