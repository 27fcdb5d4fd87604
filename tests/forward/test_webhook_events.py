"""What a webhook receives."""

import hashlib
import json
from datetime import datetime

import pytest

from tests.forward.application import ODD_ATTRIBUTES, ODD_ATTRIBUTES_IN_EVENTS, ODD_TEXT, incompressible


def test_default_is_logins_and_endings_without_values(app, webhook):
    forwarder = app.forwarder(*webhook.destination()).start()
    app.call("Create")
    session = app.log_in("ada", {"cart": {"text": "value-marker"}})
    app.update(session, {"cart": {"text": "value-marker"}})
    app.log_out(session)
    webhook.wait_for("session.revoked")
    forwarder.stop()

    created, revoked = webhook.events
    assert (created["type"], created["subject"]) == ("sojourn.session.created", session.key)
    assert (revoked["source"], revoked["subject"]) == (f"/sojourn/{app.namespace}", session.key)
    assert (revoked["data"]["principal"], revoked["data"]["reason"]) == ("ada", "logout")
    assert round(datetime.fromisoformat(revoked["time"]).timestamp() * 1_000) == revoked["data"]["at_ms"]
    everything = json.dumps(webhook.events) + forwarder.log.read_text()
    assert not [secret for secret in ("marker", session.id, webhook.secret) if secret in everything]


def test_global_logouts_and_erasures(app, webhook):
    app.forwarder(*webhook.destination()).start()
    ada = app.log_in("ada")
    ada_hash = webhook.wait_for("session.created")[0]["data"]["principal_hash"]
    assert ada_hash == hashlib.sha256(f"{app.namespace}\0ada".encode()).hexdigest()
    app.cli("principal", "logout", "ada")
    assert webhook.wait_for("principal.logged_out")[0]["subject"] == ada_hash
    assert webhook.wait_for("session.revoked")[0]["subject"] == ada.key

    app.cli("principal", "erase", "ada")
    erased = webhook.wait_for("principal.erased")[0]["data"]
    assert (erased["principal_hash"], erased["principal"]) == (ada_hash, None)

    # An erasure is a logout without a name, but it must not look like a namespace logout.
    app.cli("namespace", "logout")
    assert [event["data"]["at_ms"] > erased["at_ms"] for event in webhook.wait_for("namespace.logged_out")] == [True]


def test_odd_names_and_values_arrive_as_data(app, webhook):
    app.forwarder(*webhook.destination(), "--values").start()
    app.log_out(app.log_in(ODD_TEXT, ODD_ATTRIBUTES))
    written = webhook.wait_for("session.created")[0]["data"]["changed"]["attributes"]
    assert {it["name"]: it["value"] for it in written} == ODD_ATTRIBUTES_IN_EVENTS
    ended = webhook.wait_for("session.revoked")[0]["data"]
    assert (ended["principal"], ended["final_state"]["attributes"]) == (ODD_TEXT, ODD_ATTRIBUTES_IN_EVENTS)


@pytest.mark.parametrize("rejection", ["413", "disconnect"])
def test_oversized_event_arrives_without_content(app, webhook, rejection):
    if rejection == "413":
        webhook.respond = lambda event: 413 if len(json.dumps(event)) > 100_000 else 200
    else:
        webhook.body_bytes_max = 100_000
    forwarder = app.forwarder(*webhook.destination(), "--values").start()
    app.log_out(app.log_in("large", incompressible(200_000)))
    app.log_out(app.log_in("small", incompressible(50_000)))
    ended = {event["data"]["principal"]: event["data"] for event in webhook.wait_for("session.revoked", 2)}
    assert ended["large"]["truncated"] and not ended["large"]["final_state"]
    assert "truncated" not in ended["small"] and ended["small"]["final_state"]
    forwarder.wait_for_metric("events_total", 4)
    assert forwarder.metric("truncated_events_total") == 2
