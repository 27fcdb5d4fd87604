"""A minimal RESP2 client for loopback servers, with TLS and Redis Cluster redirections."""

import socket

from checks import DEADLINE_S, wait_until


class ErrorReply(OSError):
    """The server returned an error."""


class Client:
    def __init__(self, port, tls=None, login=()):
        self.port = port
        self.tls = tls
        self.login = login
        self.streams = {}

    def __call__(self, *parts):
        """Runs a command, and repeats it while the server defers it. Every test command is idempotent."""
        replies = []

        def attempt():
            try:
                replies.append(self._route(self.port, parts))
            except ErrorReply as error:
                if not str(error).startswith(("TRYAGAIN", "LOADING", "CLUSTERDOWN")):
                    raise
            return replies

        wait_until(attempt, f"{parts[0]} completes")
        return replies[0]

    def _route(self, port, parts):
        try:
            return self._send(port, parts)
        except ErrorReply as error:
            code = str(error).split()[0]
            if code not in ("MOVED", "ASK"):
                raise
            port = int(str(error).rsplit(":", 1)[1])
            if code == "ASK":
                self._send(port, ["ASKING"])
            return self._route(port, parts)

    def _send(self, port, parts):
        if port not in self.streams:
            connection = socket.create_connection(("127.0.0.1", port), DEADLINE_S)
            if self.tls:
                connection = self.tls.wrap_socket(connection, server_hostname="127.0.0.1")
            self.streams[port] = connection.makefile("rwb")
            if self.login:
                self._send(port, ["AUTH", *self.login])
        stream = self.streams[port]
        encoded = [str(part).encode() for part in parts]
        stream.write(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in encoded))
        stream.flush()
        return read_reply(stream)


def read_reply(stream):
    line = stream.readline().decode()
    if not line.endswith("\r\n"):
        raise ConnectionError("the server closed the connection")
    kind = line[0]
    text = line[1:-2]
    if kind == "-":
        raise ErrorReply(text)
    if kind == "+":
        return text
    number = int(text)
    if kind == ":":
        return number
    if number < 0:
        return None
    if kind == "*":
        return [read_reply(stream) for _ in range(number)]
    return stream.read(number + 2)[:-2].decode()
