"""The forwarder's memory while its destination is down."""

from pathlib import Path

from tests.forward.application import FAST_FEED, Application
from tests.support.cluster import Cluster
from tests.support.webhook import Webhook

EVENTS = 600
VALUE_BYTES = 200_000


def peak_memory_bytes(pid):
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) * 1024


def test_backlog_stays_at_the_node(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1)).start(FAST_FEED)
    app = Application(cluster, tmp_path, stack)
    webhook = stack.enter_context(Webhook(tmp_path / "webhook")).start()
    forwarder = app.forwarder(*webhook.destination(), "--values").start()
    before = peak_memory_bytes(forwarder.process.pid)
    webhook.kill()
    keys = {app.log_in("ada", {"cart": {"text": "x" * VALUE_BYTES}}).key for _ in range(EVENTS)}
    forwarder.wait_for_metric("failures_total", forwarder.metric("failures_total") + 1)
    growth = peak_memory_bytes(forwarder.process.pid) - before
    print(f"memory grew by {growth / 1e6:.0f} MB for a backlog of {EVENTS * VALUE_BYTES / 1e6:.0f} MB")
    assert growth < EVENTS * VALUE_BYTES / 3
    webhook.start()
    assert {event["subject"] for event in webhook.wait_for("session.created", EVENTS)} == keys
