"""Browsers that know what each page must show, and a load of them behind a balancer without affinity."""

import random
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.cookies import SimpleCookie

from tests.support.polling import wait_until
from tests.support.web import fetch

NOBODY = "nobody"
WORKERS = 6
VISITORS_PER_WORKER = 10


class Visitor:
    def __init__(self, user, cookies=()):
        self.user = user
        self.cookies = dict(cookies)
        self.expected = NOBODY

    def visit(self, port, path):
        header = "; ".join(f"{name}={value}" for name, value in self.cookies.copy().items() if value)
        response = fetch(port, path, [("Cookie", header), ("Accept", "text/plain")])
        assert response.status == 200, f"{path}: {response.body[:1_000]!r}"
        for line in response.headers.get_all("Set-Cookie", []):
            self.cookies.update({name: morsel.value for name, morsel in SimpleCookie(line).items()})
        return response.body.decode()

    def check(self, port):
        assert self.visit(port, "/me") == self.expected, f"{self.user} at port {port}"

    def log_in(self, port):
        self.visit(port, f"/login/{self.user}")
        self.expected = f"{self.user} empty"

    def buy(self, port, item):
        self.visit(port, f"/buy/{item}")
        self.expected = f"{self.user} {item}"

    def log_out(self, port):
        self.visit(port, "/logout")
        self.expected = NOBODY

    def clone(self):
        """Returns someone who has stolen the cookies, and whom no response makes this visitor lose them."""
        return Visitor(self.user, self.cookies)


class Load:
    def __init__(self, ports):
        self.ports = ports
        self.visitors = [Visitor(f"active-{number}") for number in range(WORKERS * VISITORS_PER_WORKER)]
        self.logged_out = []
        self.steps = [Counter() for _ in range(WORKERS)]
        self.stopping = threading.Event()
        self.pool = ThreadPoolExecutor(WORKERS * 4)
        self.workers = [self.pool.submit(self.work, number) for number in range(WORKERS)]

    def work(self, number):
        choices = random.Random(number)
        while not self.stopping.is_set():
            visitor = choices.choice(self.visitors[number::WORKERS])
            step = choices.choices(["page", "write", "login", "logout"], [4, 4, 1, 1])[0]
            step = "login" if visitor.expected == NOBODY else step
            ports = choices.choices(self.ports, k=3)
            if step == "page":
                list(self.pool.map(visitor.check, ports))
            elif step == "write":
                visitor.buy(ports[0], choices.randrange(10**9))
            elif step == "login":
                visitor.log_in(ports[0])
            else:
                self.logged_out.append(visitor.clone())
                visitor.log_out(ports[0])
            self.steps[number][step] += 1

    def run_on(self, ports, steps=40):
        """Returns when each worker has taken so many more steps, by when no request to another port is in flight."""
        self.ports = ports
        goals = [counts.total() + steps for counts in self.steps]

        def is_done():
            for worker in self.workers:
                if worker.done():
                    worker.result()
            return all(counts.total() >= goal for counts, goal in zip(self.steps, goals, strict=True))

        wait_until("the load has made progress", is_done, timeout=300)

    def close(self):
        self.stopping.set()
        for worker in self.workers:
            worker.result()
        self.pool.shutdown()
