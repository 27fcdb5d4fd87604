"""Simulated users who log in, change their sessions and log out, and check their session on every request."""

import json
import random
import secrets
import threading

from tests.support.polling import wait_until
from tests.support.resp import ReplyError

TTL_S = 3_600


class Cohort:
    """A group of users whose traffic switches together. Holding `gate` holds their requests."""

    def __init__(self, prefix, store):
        self.prefix = prefix
        self.store = store
        self.gate = threading.Lock()
        self.expected = {}
        self.live = []
        self.requests = 0
        self.failure = None
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)

    def log_in(self):
        key = self.prefix + secrets.token_hex(16)
        self.live.append(key)
        self._save(key)

    def audit(self, store):
        for key, value in self.expected.items():
            assert store("GET", key) == value, "a live session" if value else "a logged-out session"

    def advance(self, requests):
        goal = self.requests + requests
        wait_until("the users have sent more requests", lambda: self.failure or self.requests >= goal)
        if self.failure:
            raise self.failure

    def _save(self, key):
        self.expected[key] = json.dumps({"user": "ada", "cart": self.requests}, separators=(",", ":"))
        self.store("SET", key, self.expected[key], "EX", TTL_S)

    def _request(self):
        key = random.choice(self.live)
        assert self.store("GET", key) == self.expected[key], "a user's session"
        roll = random.random()
        if roll < 0.2:
            self.store("DEL", key)
            self.expected[key] = None
            self.live.remove(key)
            self.log_in()
        elif roll < 0.7:
            self._save(key)
        else:
            self.store("EXPIRE", key, TTL_S)

    def _run(self):
        try:
            # The wait limits the request rate.
            while not self.stopped.wait(0.005):
                with self.gate:
                    self._request()
                    self.requests += 1
        except (AssertionError, OSError, ReplyError) as failure:
            self.failure = failure
