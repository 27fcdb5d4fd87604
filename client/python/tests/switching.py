"""Runs the Django site in this process, at a chosen point of a switch from another engine."""

from datetime import datetime, timedelta, timezone

from django.conf import settings
from django.test import Client, override_settings

USER = "_auth_user_id"
FIELDS = {USER: "1", "cart": ["apple"]}
BEFORE = timedelta(hours=1)
AFTER = timedelta(minutes=-1)


def instance(until_switch, **options):
    """Runs a block in an application instance whose clock is so far from the switch."""
    switch_at = datetime.now(timezone.utc) + until_switch
    return override_settings(SOJOURN={**settings.SOJOURN, "SWITCH_AT": switch_at.isoformat(), **options})


def write(session, **fields):
    session.update(fields)
    session.save()
    return session.session_key


def browser_with(key):
    client = Client()
    client.cookies["sessionid"] = key
    return client


def visit(client, *steps):
    return client.post("/", list(steps), content_type="application/json").json()
