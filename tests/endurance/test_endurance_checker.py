"""The checker detects each kind of violation, and each excuse ends where its exception does."""

import pytest

from tests.endurance.anomalies import Kind
from tests.endurance.checker import check
from tests.endurance.excuses import Excuse
from tests.endurance.history import SITES, Action, Event, Request, Timeouts

TIMEOUTS = Timeouts(idle_s=200, absolute_s=500)
DURATION_S = 0.1
EVERY_FAULT = [Event(name, 0, 500, "eu") for name in ("region_partition", "overload", "kill", "freeze")]


class History:
    def __init__(self, site="express"):
        self.site = site
        self.requests = []

    def add(self, action, at, grant=None, region="eu", **fields):
        number = len(self.requests)
        self.requests.append(Request(number, self.site, region, action, at, at + DURATION_S, grant, **fields))
        return number

    def login(self, at, user, grant=None, region="eu"):
        return self.add(Action.LOGIN, at, grant, region, user=user, has_new_cookie=True)

    def read(self, at, grant, user, region="eu", note=None):
        return self.add(Action.READ, at, grant, region, shown_user=user, shown_note=note)

    def write(self, at, grant, user, region="eu"):
        return self.add(Action.WRITE, at, grant, region, shown_user=user)

    def findings(self, *faults):
        """The kinds of the violations, and the excuses."""
        verdict = check(self.requests, faults, TIMEOUTS)
        assert f"{len(verdict.violations)} violations in total" in str(verdict)
        return [it.kind for it in verdict.violations] + [excuse for _, excuse in verdict.excused]


def logged_out(site="express", region="eu"):
    history = History(site)
    login = history.login(0, "ada")
    history.add(Action.LOGOUT, 100, login, region)
    return history, login


@pytest.mark.parametrize("site", SITES)
def test_correct_history_needs_no_excuse(site):
    history = History(site)
    anonymous = history.add(Action.BROWSE, 0, has_new_cookie=True)
    first = history.login(1, "ada", anonymous)
    note = history.write(2, first, "ada")
    renewed = history.login(3, "ada", first)
    history.read(4, renewed, "ada", "us", note)
    history.add(Action.LOGOUT, 5, renewed)
    for cookie in (None, anonymous, first, renewed):
        history.read(6, cookie, "")
    assert history.findings() == []


@pytest.mark.parametrize("cookie", [None, 0, 1], ids=["no_cookie", "anonymous_cookie", "replaced_cookie"])
def test_no_fault_excuses_a_foreign_user(cookie):
    history = History()
    history.login(2, "bob", history.login(1, "ada", history.add(Action.BROWSE, 0, has_new_cookie=True)))
    history.read(2.2, cookie, "bob", "us")
    assert history.findings(*EVERY_FAULT) == [Kind.FOREIGN_USER]


def test_concurrent_logins_with_one_cookie_do_not_share_a_user():
    history = History()
    shared = history.login(0, "ada")
    history.login(10, "bob", shared, "us")
    history.read(11, history.login(10, "ada", shared), "bob")
    assert history.findings(*EVERY_FAULT) == [Kind.FOREIGN_USER]


@pytest.mark.parametrize(
    ("site", "is_same_browser", "expected"),
    [("spring", True, Excuse.CARRIED_OVER), ("spring", False, Kind.FOREIGN_NOTE), ("django", True, Kind.FOREIGN_NOTE)],
)
def test_only_spring_carries_a_note_to_the_next_user(site, is_same_browser, expected):
    history = History(site)
    first = history.login(0, "ada")
    note = history.write(1, first, "ada")
    history.read(3, history.login(2, "bob", first if is_same_browser else None), "bob", note=note)
    assert history.findings() == [expected]


def test_note_of_the_same_users_other_session_is_foreign():
    history = History()
    note = history.write(1, history.login(0, "ada"), "ada")
    history.read(3, history.login(2, "ada"), "ada", note=note)
    assert history.findings() == [Kind.FOREIGN_NOTE]


@pytest.mark.parametrize("action", [Action.LOGOUT, Action.LOGIN, Action.GLOBAL_LOGOUT, Action.ERASE])
@pytest.mark.parametrize(
    ("error", "shown", "expected"), [("", "ada", [Kind.UNDONE_LOGOUT]), ("500", "ada", []), ("500", "", [])]
)
def test_acknowledged_ending_is_final_and_a_failed_one_may_apply(action, error, shown, expected):
    history = History()
    login = history.login(0, "ada")
    cookie = login if action in (Action.LOGOUT, Action.LOGIN) else None
    history.add(action, 10, cookie, user="ada", error=error, has_new_cookie=True)
    history.read(20, login, shown)
    assert history.findings() == expected


@pytest.mark.parametrize(
    ("site", "region", "at", "expected"),
    [
        ("express", "eu", 102, Excuse.IN_FLIGHT),
        ("express", "eu", 102.2, Kind.UNDONE_LOGOUT),
        ("express", "us", 105, Excuse.IN_FLIGHT),
        ("express", "us", 105.2, Kind.UNDONE_LOGOUT),
        ("spring", "us", 105, Excuse.IN_FLIGHT),
        ("spring", "eu", 100.2, Kind.UNDONE_LOGOUT),
    ],
)
def test_logout_is_in_flight_only_briefly(site, region, at, expected):
    history, login = logged_out(site)
    history.read(at, login, "ada", region)
    assert history.findings() == [expected]


@pytest.mark.parametrize(
    ("fault", "region", "at", "is_excused"),
    [
        (Event("region_partition", 90, 130, "us"), "us", 149, True),
        (Event("region_partition", 90, 130, "eu"), "us", 149, True),
        (Event("region_partition", 90, 130, "us"), "us", 151, False),
        (Event("region_partition", 90, 130, "ap"), "us", 120, False),
        (Event("region_partition", 90, 130, "eu"), "eu", 120, False),
        (Event("region_partition", 106, 130, "us"), "us", 120, False),
        (Event("region_partition", 50, 80, "us"), "us", 106, False),
        (Event("overload", 90, 130, "eu"), "eu", 120, True),
        (Event("overload", 90, 130, "ap"), "us", 120, False),
        (Event("region_disk_stall", 90, 130, "eu"), "eu", 151, False),
        (Event("freeze", 99, 130, "eu"), "us", 120, True),
        (Event("freeze", 97, 130, "eu"), "us", 120, False),
        (Event("freeze", 99, 130, "us"), "us", 120, False),
        (Event("crawler", 90, 130, "eu"), "us", 120, False),
    ],
)
def test_fault_delays_only_the_writes_that_it_can_hold_back(fault, region, at, is_excused):
    history, login = logged_out()
    history.read(at, login, "ada", region)
    assert history.findings(fault) == [Excuse.DELAYED if is_excused else Kind.UNDONE_LOGOUT]


def test_consecutive_faults_add_up():
    history, login = logged_out()
    history.read(170, login, "ada", "us")
    faults = [Event("overload", 140, 160, "us"), Event("region_partition", 90, 130, "us")]
    assert history.findings(*faults) == [Excuse.DELAYED]


def test_no_fault_excuses_a_stale_redis_read_in_the_same_region():
    history, login = logged_out("spring")
    history.read(101, login, "ada")
    assert history.findings(*EVERY_FAULT) == [Kind.UNDONE_LOGOUT]


def test_every_ending_needs_an_excuse():
    history, login = logged_out()
    history.add(Action.GLOBAL_LOGOUT, 110, region="us", user="ada")
    history.read(120, login, "ada", "us")
    assert history.findings(Event("region_partition", 90, 130, "us")) == [Kind.UNDONE_LOGOUT]


@pytest.mark.parametrize(
    ("site", "fault", "expected"),
    [
        ("express", Event("kill", 100.5, 110, "eu"), Excuse.CRASH),
        ("express", Event("kill", 100.7, 110, "eu"), Kind.UNDONE_LOGOUT),
        ("express", Event("kill", 99, 110, "eu"), Kind.UNDONE_LOGOUT),
        ("express", Event("kill", 100.5, 110, "us"), Kind.UNDONE_LOGOUT),
        ("express", Event("freeze", 100.5, 110, "eu"), Kind.UNDONE_LOGOUT),
        ("spring", Event("kill", 100.5, 110, "eu"), Kind.UNDONE_LOGOUT),
    ],
)
def test_crash_loses_only_the_native_writes_of_its_last_moment(site, fault, expected):
    history, login = logged_out(site)
    history.read(190, login, "ada")
    assert history.findings(fault) == [expected]


def test_crash_of_one_node_loses_no_login():
    history = History()
    history.read(100, history.login(0, "ada"), "")
    assert history.findings(Event("kill", 0.2, 10, "eu")) == [Kind.LOST_LOGIN]


@pytest.mark.parametrize(
    ("site", "partitioned_at", "expected"),
    [("spring", 0, Excuse.UNREACHABLE), ("spring", 50, Kind.UNDONE_LOGOUT), ("django", 0, Kind.UNDONE_LOGOUT)],
)
def test_only_spring_may_miss_the_logout_of_a_session_that_it_lacks(site, partitioned_at, expected):
    history, login = logged_out(site, "us")
    history.read(190, login, "ada")
    assert history.findings(Event("region_partition", partitioned_at, 110, "us")) == [expected]


@pytest.mark.parametrize(
    ("touches", "at", "is_lost"),
    [
        ([], 189, True),
        ([], 191, False),
        ([150], 339, True),
        ([150], 341, False),
        ([195], 300, False),
        ([150, 300, 450], 499, True),
        ([150, 300, 450], 501, False),
    ],
)
def test_login_lasts_until_its_deadline(touches, at, is_lost):
    history = History()
    login = history.login(0, "ada")
    for touched_at in touches:
        history.write(touched_at, login, "ada")
    history.read(at, login, "")
    assert history.findings() == [Kind.LOST_LOGIN] * is_lost


@pytest.mark.parametrize(("partitioned_at", "expected"), [(5, Excuse.DELAYED), (20, Kind.LOST_LOGIN)])
def test_partition_hides_only_the_logins_that_it_has_held_back(partitioned_at, expected):
    history = History()
    history.read(30, history.login(10, "ada"), "", "us")
    assert history.findings(Event("region_partition", partitioned_at, 60, "us")) == [expected]


def test_login_that_falls_back_to_the_previous_user_is_lost():
    history = History("spring")
    history.read(30, history.login(10, "bob", history.login(0, "ada")), "ada")
    assert history.findings() == [Kind.LOST_LOGIN]


@pytest.mark.parametrize(
    ("user", "logged_in_at", "expected"),
    [("ada", 14, Excuse.GLOBAL_LOGOUT), ("ada", 16, Kind.LOST_LOGIN), ("bob", 14, Kind.LOST_LOGIN)],
)
def test_global_logout_ends_a_later_login_only_before_it_arrives(user, logged_in_at, expected):
    history = History()
    history.add(Action.GLOBAL_LOGOUT, 10, region="us", user=user)
    history.read(50, history.login(logged_in_at, "ada"), "")
    assert history.findings() == [expected]


@pytest.mark.parametrize("action", [Action.LOGIN, Action.LOGOUT])
@pytest.mark.parametrize(("at", "expected"), [(20, Excuse.RIVAL), (10, Kind.LOST_LOGIN), (30, Kind.LOST_LOGIN)])
def test_previous_cookie_ends_a_login_only_concurrently(action, at, expected):
    history = History()
    shared = history.login(0, "ada")
    history.add(action, at, shared, "us")
    history.read(50, history.login(20, "ada", shared), "")
    assert history.findings() == [expected]
