"""A browser that uses two Django processes, one in each region."""

import base64
import json
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from browsing import check_at_gateway, converge, new_user
from support import DEADLINE_S, US, eventually, is_gone, partition

import sojourn

USER = "_auth_user_id"


def test_120_parallel_requests_in_two_regions_lose_no_field(browser, nodes):
    browser.visit("eu", ["login", new_user()])
    expected = {f"field{number}": number for number in range(120)}
    with ThreadPoolExecutor(120) as threads, socket.create_server(("127.0.0.1", 0), backlog=128) as listener:
        listener.settimeout(DEADLINE_S)
        pause = ["pause", listener.getsockname()[1]]
        requests = [
            threads.submit(browser.visit, ("eu", "us")[number % 2], ["set", name, number], pause)
            for name, number in expected.items()
        ]
        # Every request has loaded the session before any of them saves it.
        for paused in [listener.accept()[0] for _ in requests]:
            paused.close()
    for request in requests:
        request.result()
    converge(nodes, browser)
    for region in nodes:
        assert {name: value for name, value in browser.visit(region).items() if name in expected} == expected


@pytest.mark.parametrize("change", ["login", "assignment"])
@pytest.mark.parametrize("region", ["eu", "us"])
def test_a_change_of_user_replaces_the_session_whole(browser, nodes, region, change):
    bob = new_user()
    browser.visit("eu", ["login", new_user()])
    old_id = browser.cookies["sessionid"]
    with browser.slow_request(region, [["load"]], [["set", "mfaPassed", True]]):
        written = browser.visit("eu", ["login", bob] if change == "login" else ["set", USER, str(bob)])
    session = converge(nodes, browser)
    assert session.id != old_id
    assert session.login.principal == str(bob)
    assert "mfaPassed" not in written
    for name, node in nodes.items():
        assert browser.visit(name) == written
        eventually(lambda node=node: is_gone(node, old_id))


def test_a_late_response_leaves_the_new_cookie_in_place(browser):
    bob = new_user()
    for first_visit in (["set", "cart", 1], ["login", new_user()]):
        browser.visit("eu", ["logout"], first_visit)
        with browser.slow_request("eu", [], [["load"]]) as late:
            browser.visit("eu", ["login", bob])
        assert late.result() == (200, b"{}")
        assert browser.visit("eu")[USER] == str(bob)


@pytest.mark.parametrize("stale_step", [["set", "cart", 1], ["cycle"]])
@pytest.mark.parametrize("logout", ["single", "global"])
def test_a_stale_save_never_undoes_a_logout(browser, nodes, logout, stale_step):
    user = new_user()
    browser.visit("eu", ["login", user])
    stolen = browser.copy()
    with browser.slow_request("us", [["load"]], [stale_step]) as stale:
        if logout == "single":
            browser.visit("eu", ["logout"])
            assert browser.cookies == {}
        else:
            nodes["eu"].end_all_sessions(str(user))
        eventually(lambda: is_gone(nodes["us"], stolen.cookies["sessionid"]))
    assert stale.result()[0] == 400
    for region, node in nodes.items():
        assert browser.copy().visit(region) == stolen.copy().visit(region) == {}
        eventually(lambda node=node: node.list_sessions(str(user)) == [])


def test_a_network_partition(browser, nodes):
    bob = new_user()
    leaving, switching, newcomer = browser.copy(), browser.copy(), browser.copy()
    for each in (browser, leaving, switching):
        each.visit("eu", ["login", new_user()])
        converge(nodes, each)
    stolen = leaving.copy()
    with partition():
        browser.visit("eu", ["set", "in_eu", 1])
        assert "in_eu" not in browser.visit("us", ["set", "in_us", 1])

        leaving.visit("eu", ["logout"])
        stolen.visit("us", ["set", "cart", 1])

        # The previous user's save succeeds, and its response arrives last.
        with switching.slow_request("us", [["load"]], [["set", "mfaPassed", True]]) as late:
            written = switching.visit("eu", ["set", USER, str(bob)])
        assert late.result()[0] == 200

        # The session may be valid, so the visitor is anonymous but keeps the cookie.
        newcomer.visit("eu", ["login", bob])
        assert newcomer.visit("us") == {}
    for each in (browser, switching):
        converge(nodes, each)
    for region, node in nodes.items():
        assert {"in_eu", "in_us"} <= browser.visit(region).keys()
        assert switching.visit(region) == written
        assert newcomer.visit(region)[USER] == str(bob)
        eventually(lambda node=node: is_gone(node, stolen.cookies["sessionid"]))


@pytest.mark.parametrize("token", ["%%%", "____", "A" * 4000, "é"])
def test_a_malformed_causal_cookie_is_ignored(browser, token):
    browser.visit("eu", ["set", "a", 1])
    browser.cookies["sessionid-causal"] = token
    assert browser.visit("eu", ["set", "b", 2]) == {"a": 1, "b": 2}


def test_the_gateway_endpoint_reads_the_cookie(browser, nodes):
    user = new_user()
    nodes["us"].set_policy(sojourn.Policy(token_claims=["tenant"]))
    browser.visit("eu", ["set", "tenant", "acme"])
    assert check_at_gateway(US, browser).status == 401
    browser.visit("eu", ["login", user])
    response = check_at_gateway(US, browser)
    assert (response.status, response.headers["Sojourn-User"]) == (200, str(user))
    assert json.loads(base64.urlsafe_b64decode(response.headers["Sojourn-Claims"] + "==")) == {"tenant": "acme"}
    assert [summary.device for summary in nodes["eu"].list_sessions(str(user))] == ["Test/1.0"]
    stolen = browser.copy()
    browser.visit("eu", ["logout"])
    eventually(lambda: check_at_gateway(US, stolen).status == 401)
