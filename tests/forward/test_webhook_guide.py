"""The commands and the receiver in docs/guides/webhooks.md, and the example event."""

import json

from tests.support.cluster import Cluster
from tests.support.pages import blocks
from tests.support.ports import is_open, reserve_ports
from tests.support.processes import run, running, wait_for_server
from tests.support.webhook import install_verifiers


def test_guide(binaries, tmp_path, stack):
    stack.enter_context(Cluster(binaries, tmp_path, eu=1)).up()
    port = reserve_ports()
    log = tmp_path / "log"
    steps = blocks("docs/guides/webhooks.md", r"\w+ played .*")
    secret, receive, forward, log_out = (step.replace("8000", str(port)) for step in steps)
    run("sh", "-ec", secret, cwd=tmp_path)
    receiver = stack.enter_context(running(install_verifiers(), "-c", receive, cwd=tmp_path, log=log))
    wait_for_server(receiver, log, lambda: is_open(port))
    forwarder = stack.enter_context(running(*forward.split(), cwd=tmp_path, log=log))
    wait_for_server(forwarder, log, (tmp_path / "default.webhook.cursor").exists)
    run("sh", "-ec", log_out, cwd=tmp_path)
    wait_for_server(forwarder, log, lambda: "ada logged out" in log.read_text())


def test_example_has_the_fields_of_a_real_event(app, webhook):
    example = json.loads(blocks("docs/reference/events.md", "text played revoked-event")[0])
    app.forwarder(*webhook.destination()).start()
    app.log_out(app.log_in())
    (event,) = webhook.wait_for("session.revoked")
    assert (example.keys(), example["data"].keys()) == (event.keys(), event["data"].keys())
