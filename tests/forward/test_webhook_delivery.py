"""Delivery to a webhook while the receiver, the forwarder or the node fails."""

import json

from tests.forward.application import PARTITIONS
from tests.support.webhook import new_secret


def test_no_logout_is_lost_when_either_side_is_killed(app, webhook):
    forwarder = app.forwarder(*webhook.destination()).start()
    forwarder.kill()
    keys = {app.log_out(app.log_in()) for _ in range(10)}
    forwarder.start().wait_for_metric("events_total", 20)

    webhook.kill()
    keys |= {app.log_out(app.log_in()) for _ in range(10)}
    forwarder.wait_for_metric("failures_total", 2)
    assert forwarder.metric("destination_up") == 0
    remaining = forwarder.metric("retention_remaining_seconds")
    forwarder.wait_for_metric("lag_seconds", forwarder.metric("lag_seconds") + 0.1)
    assert 0 < forwarder.metric("retention_remaining_seconds") < remaining
    forwarder.kill()

    webhook.start()
    forwarder.start()
    assert {event["subject"] for event in webhook.wait_for("session.revoked", 20)} == keys
    assert "marker" not in forwarder.log.read_text()


def test_retries_keep_the_order_and_repeat_no_acknowledged_event(app, webhook):
    forwarder = app.forwarder(*webhook.destination(), "--all-events", "--values").start()
    forwarder.stop()
    sessions = [app.log_in() for _ in range(4)]
    for step in range(6):
        for session in sessions:
            app.update(session, {"step": {"json": str(step)}})

    def step_of(event):
        return next((it["value"]["json"] for it in event["data"].get("changed", {}).get("attributes", [])), None)

    failures = {(session.key, step): [302, 400, 429, 503][step] for step, session in enumerate(sessions)}
    webhook.respond = lambda event: failures.pop((event.get("subject"), step_of(event)), 200)
    forwarder.start().wait_for_metric("events_total", 28)
    assert not failures and forwarder.metric("destination_up") == 1
    for session in sessions:
        assert [step_of(it) for it in webhook.events if it["subject"] == session.key] == [None, *range(6)]


def test_secret_rotation(app, webhook):
    forwarder = app.forwarder(*webhook.destination()).start()
    old = webhook.secret
    new = new_secret()
    steps = [(f"{old}\r\n{new}\r\n", old), (f"{old}\n\n {new}", new), ("whsec_", new), (new, new)]
    for count, (content, verified) in enumerate(steps, 1):
        webhook.secret_file.write_text(content, encoding="utf-16" if count % 2 else "utf-8-sig")
        webhook.secret = verified
        app.log_in()
        webhook.wait_for("session.created", count)
    assert forwarder.metric("failures_total") == 0
    webhook.secret = old
    app.log_in()
    forwarder.wait_for_metric("failures_total", 1)
    forwarder.stop()


def test_gaps_are_forwarded_counted_and_logged(app, webhook, tmp_path):
    # Release 08c6f67b saved this until the first event.
    (tmp_path / "cursor").write_bytes(b"\x01")
    forwarder = app.forwarder(*webhook.destination(), "--cursor=cursor", "--json").start()
    assert sorted(it["data"]["partition"] for it in webhook.wait_for("feed.missed")) == [*range(PARTITIONS + 1)]
    assert forwarder.metric("gaps_total") == PARTITIONS + 1
    assert "gap" in json.loads(forwarder.log.read_text().splitlines()[0])["message"]
