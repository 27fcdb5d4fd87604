"""Controls the cluster that `tests/python` has started."""

import json
import os
import signal
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import sojourn

DEADLINE_S = 60
POLL_S = 0.02
EU = os.environ["EU_URL"]
# The tests of routing have only one region.
US = os.environ.get("US_URL", EU)
DATA = os.environ["CLUSTER_DATA"]
# Generous limits, so that a loaded machine causes no failover that a test did not ask for.
PATIENT = {"timeout": DEADLINE_S, "attempt_timeout": DEADLINE_S}


def eventually(condition):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + DEADLINE_S
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(POLL_S)
    return result


def succeeds(request, *arguments, **options):
    try:
        return request(*arguments, **options)
    except sojourn.UnavailableError:
        return None


def is_gone(client, session_id):
    try:
        client.get(session_id, causal_token="")
    except sojourn.SessionGoneError:
        return True
    return False


def log_out_at_provider(sid):
    """Sends eu an OIDC logout for the namespace `shop`."""
    send = build_opener(ProxyHandler({})).open
    with send(f"{os.environ['PROVIDER_URL']}/logout-token/{sid}") as token:
        send(f"{EU}/oidc/sso/backchannel-logout", b"logout_token=" + token.read()).close()


def cli(*words):
    return subprocess.run(["sojourn", "--data", DATA, *words], stdout=subprocess.PIPE, text=True, check=True).stdout


def wait_for_replication():
    """Waits until each region can read from both regions."""
    for url in (EU, US):
        with sojourn.Client(url) as client:
            session = client.create()
            eventually(lambda client=client, session=session: succeeds(client.get, session.id, consistency="all"))


@contextmanager
def partition():
    cli("link", "isolate", "us")
    try:
        yield
    finally:
        cli("link", "heal", "--all")
        wait_for_replication()


@contextmanager
def frozen(name):
    """Stops a node's process. The kernel still accepts its connections."""
    (pid,) = (node["pid"] for node in json.loads(cli("--output", "json", "node", "list")) if node["name"] == name)
    os.kill(pid, signal.SIGSTOP)
    try:
        # The other threads run until the main one has handled the signal.
        eventually(lambda: ") T " in Path(f"/proc/{pid}/stat").read_text())
        yield
    finally:
        os.kill(pid, signal.SIGCONT)
        wait_for_replication()
