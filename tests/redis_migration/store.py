"""A session store as an application uses it: with retries and Redis Cluster redirections."""

from tests.support.polling import DEADLINE_S, wait_until
from tests.support.resp import Client, ReplyError


class Store:
    def __init__(self, port, tls=None, login=()):
        self.port = port
        self.tls = tls
        self.login = login
        self.connections = {}

    def __call__(self, *parts):
        """Runs a command, and repeats it while the server defers it. Every test command is idempotent."""
        replies = []

        def attempt():
            try:
                replies.append(self._route(self.port, parts))
            except ReplyError as error:
                if not str(error).startswith(("TRYAGAIN", "LOADING", "CLUSTERDOWN")):
                    raise
            return replies

        wait_until(f"{parts[0]} completes", attempt)
        return replies[0]

    def _route(self, port, parts):
        try:
            return self._send(port, parts)
        except ReplyError as error:
            code = str(error).split()[0]
            if code not in ("MOVED", "ASK"):
                raise
            port = int(str(error).rsplit(":", 1)[1])
            if code == "ASK":
                self._send(port, ["ASKING"])
            return self._route(port, parts)

    def _send(self, port, parts):
        if port not in self.connections:
            self.connections[port] = Client(port, DEADLINE_S, self.tls)
            if self.login:
                self.connections[port].text("AUTH", *self.login)
        return self.connections[port].text(*parts)
