"""`cycle_key` for a logged-in user, and the requests and logouts that race with it."""

import os
from contextlib import nullcontext
from urllib.request import ProxyHandler, build_opener

import pytest
from browsing import check_at_gateway, converge, new_user
from support import EU, US, eventually, is_gone, partition

import sojourn

USER = "_auth_user_id"
RENEWALS = ["cycle", "acycle", "change_password", "achange_password"]


def log_out_at_provider(sid):
    send = build_opener(ProxyHandler({})).open
    with send(f"{os.environ['PROVIDER_URL']}/logout-token/{sid}") as token:
        send(f"{EU}/oidc/sso/backchannel-logout", b"logout_token=" + token.read()).close()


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
def test_a_renewal_is_not_another_login(browser, nodes, user, set_policy, renewal, refuse):
    set_policy(sessions_max=1, refuse_beyond_sessions_max=refuse)
    (before,) = nodes["eu"].list_sessions(user)
    stolen = browser.copy()
    written = browser.visit("eu", ["set", "a", 1], [renewal], ["set", "b", 2])
    assert browser.visit("eu", ["get_user"]) == written
    assert [(after.ref, after.login_at) for after in nodes["eu"].list_sessions(user)] == [(before.ref, before.login_at)]
    assert [check_at_gateway(US, each).status for each in (browser, stolen)] == [200, 401]
    assert stolen.visit("eu") == {}


@pytest.mark.parametrize(("region", "network"), [("eu", nullcontext), ("us", nullcontext), ("us", partition)])
def test_both_responses_to_a_double_click_have_a_working_cookie(browser, nodes, user, region, network):
    second = browser.copy()
    with network(), second.slow_request(region, [["set", "second", 1]], [["change_password"]]) as response:
        browser.visit("eu", ["change_password"])
    assert response.result()[0] == 200
    for each in (browser, second):
        converge(nodes, each)
        assert each.visit("eu", ["get_user"]).keys() >= {USER, "second"}
    assert len(nodes["eu"].list_sessions(user)) == 1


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
