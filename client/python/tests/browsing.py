"""Django processes, and a browser for them."""

import http.client
import json
import os
import random
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.cookies import SimpleCookie
from pathlib import Path
from urllib.parse import urlsplit

from support import DEADLINE_S


@contextmanager
def running_sites(**environments):
    """Yields the port of each Django process by name."""
    command = [sys.executable, Path(__file__).with_name("django_site.py")]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with ExitStack() as stack:
        processes = {
            name: stack.enter_context(subprocess.Popen(command, env={**os.environ, **variables}, **pipes))
            for name, variables in environments.items()
        }
        yield {name: int(process.stdout.readline()) for name, process in processes.items()}


class Browser:
    def __init__(self, sites, cookies=None):
        self.sites = sites
        self.cookies = dict(cookies or {})

    def copy(self):
        return Browser(self.sites, self.cookies)

    def cookie_header(self):
        return "; ".join(f"{name}={value}" for name, value in self.cookies.copy().items())

    def send(self, region, *steps):
        with closing(http.client.HTTPConnection("127.0.0.1", self.sites[region], timeout=DEADLINE_S)) as site:
            site.request("POST", "/", json.dumps(steps), {"Cookie": self.cookie_header(), "User-Agent": "Test/1.0"})
            response = site.getresponse()
            body = response.read()
        for header in response.headers.get_all("Set-Cookie", []):
            for name, cookie in SimpleCookie(header).items():
                if cookie["max-age"] == "0":
                    self.cookies.pop(name, None)
                else:
                    self.cookies[name] = cookie.value
        return response.status, body

    def visit(self, region, *steps):
        """Returns the session's fields at the end of the request."""
        status, body = self.send(region, *steps)
        assert status == 200
        return json.loads(body)

    @contextmanager
    def slow_request(self, region, before, after):
        """Runs the steps `before` on entry, and the steps `after` on exit. Yields the future status and body."""
        with ThreadPoolExecutor(1) as thread, socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(DEADLINE_S)
            response = thread.submit(self.send, region, *before, ["pause", listener.getsockname()[1]], *after)
            with listener.accept()[0]:
                yield response


def new_user():
    return random.randrange(2**30)


def converge(nodes, browser):
    """Makes each region read, and store, the writes of both."""
    for node in nodes.values():
        session = node.get(browser.cookies["sessionid"], consistency="all")
    return session


def check_at_gateway(url, browser):
    with closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=DEADLINE_S)) as node:
        headers = {"Sojourn-Api-Key": os.environ["SOJOURN_API_KEY"], "Cookie": browser.cookie_header()}
        node.request("GET", "/gateway/django", headers=headers)
        return node.getresponse()
