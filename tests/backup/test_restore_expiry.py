"""A session that expires in one cluster while it is used in another."""

import pytest

from tests.adoption.api import Api
from tests.backup.sites import redis
from tests.support.polling import wait_until

CONFIG = "engine.removal_margin_ms = 1000\nengine.sweep_interval_ms = 500\n"
KEYS = ["sess:" + "a" * 32, "plain"]
IDLE_S = 60


def use(site, session_id):
    Api(site, site.nodes[0]).call("Touch", sessionId=session_id, idleTimeoutMs=3_600_000)
    assert redis(site, *(("SET", key, "{}", "EX", 3_600) for key in KEYS)) == ["OK"] * len(KEYS)


def count_live(site, session_id):
    return (Api(site, site.nodes[0]).get(session_id) == {}) + redis(site, ("EXISTS", *KEYS))[0]


def advance_until_swept(sites, idle):
    for site in sites:
        site.clock.set_clock_offset(2 * IDLE_S)
    wait_until("the sessions are swept", lambda: idle.nodes[0].metric("sojourn_expired_sessions_total") > len(KEYS))
    for site in sites:
        site.nodes[0].wait_until_ready()


@pytest.fixture
def copied(sites, tmp_path):
    """Two clusters that have the same session and Redis keys."""
    with sites.start(CONFIG, days_ahead=0) as source, sites.start(CONFIG, days_ahead=0) as target:
        session_id = source.call("eu", "Create", idleTimeoutMs=1_000 * IDLE_S)["sessionId"]
        redis(source, *(("SET", key, "{}", "EX", IDLE_S) for key in KEYS))
        target.restore(source.backup(tmp_path)["dir"])
        yield source, target, session_id


def test_expiry_in_the_backup_ends_no_session_that_was_used_later(copied, tmp_path):
    source, target, session_id = copied
    use(target, session_id)
    advance_until_swept([source, target], source)
    target.restore(source.backup(tmp_path)["dir"])
    assert count_live(target, session_id) == 3


def test_shortened_ttl_in_the_backup_ends_an_unused_copy(copied, tmp_path):
    source, target, session_id = copied
    use(source, session_id)
    target.restore(source.backup(tmp_path)["dir"])
    Api(source, source.nodes[0]).call("Touch", sessionId=session_id, idleTimeoutMs=1_000 * IDLE_S)
    redis(source, *(("EXPIRE", key, IDLE_S) for key in KEYS))
    advance_until_swept([source, target], source)
    assert count_live(target, session_id) == 3
    target.restore(source.backup(tmp_path)["dir"])
    assert count_live(target, session_id) == 0


def test_restore_reports_live_sessions_that_this_cluster_has_swept_as_conflicts(copied, tmp_path):
    source, target, session_id = copied
    use(source, session_id)
    advance_until_swept([source, target], target)
    counts = target.restore(source.backup(tmp_path)["dir"])
    assert (counts["conflicting"], counts["expired"]) == (3, 0)
