"""`cycle_key` for a logged-in user, and the requests and logouts that race with it."""

from contextlib import nullcontext

import pytest
from browsing import check_at_gateway, converge, new_user
from support import US, eventually, is_gone, log_out_at_provider, partition

import sojourn

USER = "_auth_user_id"
RENEWALS = ["cycle", "acycle", "change_password", "achange_password"]


LOGOUTS = {
    "logout": lambda node, browser, user: browser.copy().visit("eu", ["logout"]),
    "global": lambda node, browser, user: node.end_all_sessions(user),
    "end_session": lambda node, browser, user: node.end_session(user, node.list_sessions(user)[0].ref),
    "oidc": lambda node, browser, user: log_out_at_provider(user),
    "namespace": lambda node, browser, user: node.end_namespace(),
    "erasure": lambda node, browser, user: node.erase_principal(user),
    "eviction": lambda node, browser, user: node.create(login=user),
}


def log_in(browser, nodes):
    user = new_user()
    browser.visit("eu", ["login", user], ["set", "oidc_sid", str(user)])
    converge(nodes, browser)
    return str(user)


@pytest.fixture
def user(browser, nodes):
    return log_in(browser, nodes)


@pytest.fixture
def set_policy(nodes):
    yield lambda **settings: nodes["eu"].set_policy(sojourn.Policy(**settings))
    nodes["eu"].set_policy(sojourn.Policy(), consistency="all")


@pytest.mark.parametrize("logout", LOGOUTS)
def test_a_renewed_key_ends_with_a_logout_across_a_partition(browser, nodes, set_policy, logout):
    browsers = {renewal: browser.copy() for renewal in RENEWALS}
    users = {renewal: log_in(each, nodes) for renewal, each in browsers.items()}
    with partition():
        set_policy(sessions_max=1)
        for renewal, each in browsers.items():
            LOGOUTS[logout](nodes["eu"], each, users[renewal])
            assert USER in each.visit("us", [renewal])
    for node in nodes.values():
        eventually(lambda node=node: all(is_gone(node, each.cookies["sessionid"]) for each in browsers.values()))


@pytest.mark.parametrize("logout", LOGOUTS)
def test_a_logout_interrupts_a_renewal_but_not_the_next_login(browser, nodes, user, set_policy, logout):
    set_policy(sessions_max=1)
    with browser.slow_request("eu", [["load"]], [["change_password"]]) as renewal:
        LOGOUTS[logout](nodes["eu"], browser, user)
    assert renewal.result()[0] == 400
    assert len(nodes["eu"].list_sessions(user)) == (logout == "eviction")
    browser.visit("eu", ["login", user])
    assert browser.visit("eu")[USER] == user


@pytest.mark.parametrize("logout", ["logout", "alogout", "flush", "delete", "clear", "get_user logout"])
def test_a_logout_that_loaded_the_old_key_ends_the_renewed_session(browser, nodes, user, logout):
    with browser.copy().slow_request("eu", [["load"]], [[step] for step in logout.split()]) as late:
        browser.visit("eu", ["change_password"])
    assert late.result()[0] == 200
    with pytest.raises(sojourn.SessionRevokedError) as ended:
        nodes["eu"].get(browser.cookies["sessionid"])
    assert ended.value.metadata["revoke_reason"] == ("replaced" if logout == "clear" else "logout")


def test_deleting_the_old_key_is_a_logout_except_in_the_renewing_request(browser, user):
    delete = ["delete", browser.cookies["sessionid"]]
    browser.visit("eu", ["cycle"], delete)
    assert browser.visit("eu")[USER] == user
    browser.visit("eu", delete)
    assert browser.visit("eu") == {}


@pytest.mark.parametrize("refuse", [False, True])
@pytest.mark.parametrize("renewal", RENEWALS)
def test_a_renewal_counts_once_toward_the_session_limit(browser, nodes, user, set_policy, renewal, refuse):
    set_policy(sessions_max=1, refuse_beyond_sessions_max=refuse)
    (before,) = nodes["eu"].list_sessions(user)
    stolen = browser.copy()
    written = browser.visit("eu", ["set", "a", 1], [renewal], ["set", "b", 2])
    assert browser.visit("eu", ["get_user"]) == written
    assert [(after.ref, after.device) for after in nodes["eu"].list_sessions(user)] == [(before.ref, before.device)]
    assert [check_at_gateway(US, each).status for each in (browser, stolen)] == [200, 401]
    assert stolen.visit("eu") == {}


def test_a_renewal_keeps_the_current_login_and_adds_no_attributes(browser, nodes, user):
    browser.visit("eu", ["cycle"])
    key = browser.cookies["sessionid"]
    nodes["eu"].update(key, login=sojourn.Login(user, level=2, roles=("admin", "staff")))
    with browser.slow_request("eu", [["load"]], [["cycle"]]):
        before = nodes["eu"].update(key, login=sojourn.Login(user, level=2, roles=("staff",)))
    after = nodes["eu"].get(browser.cookies["sessionid"])
    assert (after.login, len(after.attributes)) == (before.login, len(before.attributes))


@pytest.mark.parametrize(("region", "network"), [("eu", nullcontext), ("us", nullcontext), ("us", partition)])
def test_each_response_to_a_double_click_has_its_own_working_cookie(browser, nodes, region, network):
    views = [
        lambda user: [["login", int(user)], ["cycle"]],
        lambda user: [["cycle"], ["set", USER, user]],
        lambda user: [["cycle"], ["set", USER, f"{user}0"]],
    ]
    views += [lambda user, renewal=renewal: [[renewal]] for renewal in RENEWALS]
    firsts = [browser.copy() for _ in views]
    programs = [view(log_in(first, nodes)) for view, first in zip(views, firsts, strict=True)]
    clicks = []
    with network():
        for first, steps in zip(firsts, programs, strict=True):
            second = first.copy()
            with second.slow_request(region, [["load"]], steps) as response:
                clicks.append((first, second, first.visit("eu", *steps)))
            assert response.result()[0] == 200, steps
    for first, second, written in clicks:
        assert first.cookies["sessionid"] != second.cookies["sessionid"]
        for each in (first, second):
            converge(nodes, each)
            assert each.visit("eu") == each.visit("us") == written


@pytest.mark.parametrize("logout", [name for name in LOGOUTS if name != "eviction"])
def test_a_logout_between_two_clicks_interrupts_the_second(browser, nodes, user, logout):
    with browser.copy().slow_request("eu", [["load"]], [["change_password"]]) as second:
        browser.visit("eu", ["change_password"])
        LOGOUTS[logout](nodes["eu"], browser, user)
    assert second.result()[0] == 400
    assert nodes["eu"].list_sessions(user) == []


def test_a_renewed_copy_does_not_inherit_a_password_change(browser, nodes, user):
    copied = browser.copy()
    with partition():
        copied.visit("us", ["cycle"])
        browser.visit("eu", ["change_password"])
    converge(nodes, browser)
    assert browser.visit("eu", ["get_user"])[USER] == user
    assert copied.visit("eu", ["get_user"]) == {}


def test_logging_out_other_devices_ends_a_copy_that_was_renewed_across_a_partition(browser, nodes):
    owners = {(step, order): browser.copy() for step in ("load", "cycle") for order in ("before", "after")}
    users = {case: log_in(owner, nodes) for case, owner in owners.items()}
    copies = {case: owner.copy() for case, owner in owners.items()}
    with partition():
        for (step, order), owner in owners.items():
            if order == "before":
                copies[step, order].visit("us", ["cycle"])
            owner.visit("eu", [step], ["logout_others"])
            if order == "after":
                copies[step, order].visit("us", ["cycle"])
    for case, owner in owners.items():
        converge(nodes, owner)
        for region, node in nodes.items():
            eventually(lambda node=node, case=case: is_gone(node, copies[case].cookies["sessionid"]))
            assert owner.visit(region)[USER] == users[case], case


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ([], ["load"]),
        ([], ["set", "a", 1]),
        ([["load"]], ["set", "a", 1]),
        ([["load"]], ["get_user"]),
        ([["load"]], ["aget_user"]),
    ],
)
def test_an_overlapping_request_leaves_the_user_logged_in(browser, user, before, after):
    with browser.slow_request("eu", before, [after]):
        written = browser.visit("eu", ["change_password"])
    assert browser.visit("eu", ["get_user"]) == written


def test_a_browser_with_the_old_key_can_log_in(browser, user):
    browser.copy().visit("eu", ["cycle"])
    browser.visit("eu", ["login", user])
    assert browser.visit("eu")[USER] == user


def test_a_password_change_ends_the_sessions_on_other_devices(browser, nodes):
    other = browser.copy()
    other.visit("eu", ["login", log_in(browser, nodes)])
    browser.visit("eu", ["change_password"])
    assert other.copy().visit("eu", ["get_user"]) == {}
    assert is_gone(nodes["eu"], other.cookies["sessionid"])
