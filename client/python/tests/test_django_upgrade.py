"""A rolling upgrade from the previous release of this package, whose source is in PREVIOUS_PACKAGE."""

import json
import os

import pytest
from browsing import new_user, running_sites

USER = "_auth_user_id"


@pytest.fixture(scope="module")
def sites():
    old = {"PYTHONPATH": os.environ["PREVIOUS_PACKAGE"]}
    with running_sites(old=old, rolling={"SITE_OPTIONS": json.dumps({"SHORT_KEYS": False})}, new={}) as ports:
        yield ports


def test_the_sessions_and_cookies_of_the_old_package_keep_working(browser):
    written = browser.visit("old", ["login", new_user()], ["set", "cart", {"é": [1]}], ["set_expiry", 9000])
    key = browser.cookies["sessionid"]
    assert len(key) == int(os.environ["PREVIOUS_KEY_LENGTH"])
    assert browser.visit("new", ["get_user"], ["set", "a", 1]) == browser.visit("old") == {**written, "a": 1}
    assert browser.cookies["sessionid"] == key
    assert browser.visit("new", ["cycle"]) == browser.visit("old")
    browser.copy().visit("new", ["logout"])
    assert browser.visit("old") == {}


def test_the_old_package_accepts_new_sessions_without_short_keys(browser):
    for step in (["set", "a", 1], ["login", new_user()], ["cycle"]):
        assert browser.visit("rolling", step) == browser.visit("old") == browser.visit("new") != {}


def test_the_default_settings_work_with_these_nodes(browser):
    browser.cookies["sessionid"] = f"{'A' * 23}~{'A' * 16}"
    browser.visit("new", ["login", new_user()], ["cycle"])
    assert USER in browser.visit("new", ["get_user"])
    assert len(browser.cookies["sessionid"]) == int(os.environ["RENEWED_KEY_LENGTH"])
