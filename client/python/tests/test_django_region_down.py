"""Browsers in eu with cookies that only the unreachable us could explain."""

import secrets
from concurrent.futures import ThreadPoolExecutor

from browsing import converge, new_user
from support import eventually, is_gone, partition, succeeds

USER = "_auth_user_id"
# The sessions of these cookies are alive in us.
ALIVE = ["unknown", "idle here", "renewed there"]
DEAD = {
    "foreign": lambda: secrets.token_hex(16),
    "never issued": lambda: secrets.token_urlsafe(32),
    "malformed": lambda: "s%3Anot.a~key",
}


def browse(browser):
    assert browser.visit("eu") == {}
    browser.visit("eu", ["ensure"], ["set", "csrf", 1])
    assert browser.visit("eu", ["ensure"]) == {"csrf": 1}


def log_in(browser):
    browse(browser)
    user = new_user()
    browser.visit("eu", ["login", user])
    assert browser.visit("eu", ["get_user"]).items() >= {USER: str(user), "csrf": 1}.items()
    assert "sessionid-interim" not in browser.cookies
    log_out(browser)


def log_out(browser):
    browser.visit("eu", ["get_user"], ["logout"])
    assert browser.cookies == {}


def clear(browser):
    assert browser.visit("eu", ["clear"]) == {}


def read_and_clear(browser):
    assert browser.visit("eu", ["get_user"], ["clear"]) == {}


ENDINGS = (log_in, log_out, clear, read_and_clear)


def test_every_cookie_can_browse_log_in_and_log_out(browser, nodes):
    kinds = [*ALIVE, *DEAD, "renewed here"]
    browsers = {(kind, action): browser.copy() for kind in kinds for action in (browse, *ENDINGS)}
    for each in (browser, *browsers.values()):
        each.visit("us", ["login", new_user()])
        converge(nodes, each)
    keys = {}

    def play(kind, action):
        each = browsers[kind, action]
        if kind in DEAD:
            each.cookies["sessionid"] = DEAD[kind]()
        elif kind == "unknown":
            each.visit("us", ["login", new_user()])
        elif kind == "renewed there":
            each.visit("us", ["cycle"])
        elif kind == "renewed here":
            each.copy().visit("eu", ["cycle"])
        else:
            key = each.cookies["sessionid"]
            nodes["eu"].touch(key, idle_timeout=1)
            eventually(lambda: not succeeds(nodes["eu"].get, key, causal_token=""))
            nodes["us"].touch(key, idle_timeout=3600)
        keys[kind, action] = each.cookies["sessionid"]
        action(each)

    with partition(), ThreadPoolExecutor(len(browsers)) as threads:
        plays = [threads.submit(play, *case) for case in browsers]
        # Only the first pages wait for a stranded write.
        browser.visit("us", ["set", "stranded", 1])
        eventually(lambda: browser.visit("eu")[USER] and "sessionid-causal" not in browser.cookies)
        log_out(browser)
        for finished in plays:
            finished.result()

    for kind in ALIVE:
        assert USER in browsers[kind, browse].visit("eu"), kind
        assert "sessionid-interim" not in browsers[kind, browse].cookies
        for action in ENDINGS:
            eventually(lambda key=keys[kind, action]: is_gone(nodes["us"], key))
    for kind in DEAD:
        each = browsers[kind, browse]
        assert each.visit("eu", ["set", "a", 1]) == each.visit("us") == {"csrf": 1, "a": 1}
        assert "sessionid-interim" not in each.cookies
