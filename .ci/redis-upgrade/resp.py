"""A minimal RESP2 client."""

import socket

TIMEOUT_S = 20


class ErrorReply(Exception):
    """The server returned an error."""


class Connection:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self.input = self.socket.makefile("rb")

    def __call__(self, *parts):
        encoded = [str(part).encode("latin1") for part in parts]
        self.socket.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in encoded))
        return self._read()

    def close(self):
        self.input.close()
        self.socket.close()

    def _read(self):
        line = self.input.readline().decode("latin1")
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
            return [self._read() for _ in range(number)]
        data = self.input.read(number + 2)
        if len(data) < number + 2:
            raise ConnectionError("the server closed the connection within a reply")
        return data[:-2].decode("latin1")
