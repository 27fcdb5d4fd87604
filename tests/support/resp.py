"""A Redis client that keeps the RESP2 and RESP3 type of every reply."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Self

from tests.support.ports import Endpoint, open_socket

Argument = bytes | str | int
Command = Sequence[Argument]
# Status: str. Bulk string: bytes. Null bulk string: None. Integer: int. Array: list. Otherwise Error or Typed.
Reply = Any


@dataclass(frozen=True)
class Error:
    """An error reply."""

    text: str


@dataclass(frozen=True)
class Typed:
    """A null array or a RESP3 reply, with the byte that introduces it. A map's value is a flat list."""

    kind: str
    value: Reply


class ReplyError(Exception):
    """`Client.text` got an error reply."""


def to_text(reply: Reply) -> Reply:
    if isinstance(reply, Error):
        raise ReplyError(reply.text)
    if isinstance(reply, list):
        return [to_text(item) for item in reply]
    return reply.decode("latin-1") if isinstance(reply, bytes) else reply


def to_bytes(argument: Argument) -> bytes:
    return argument if isinstance(argument, bytes) else str(argument).encode()


def encode(command: Command) -> bytes:
    parts = [to_bytes(argument) for argument in command]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Client:
    """One connection. Raises OSError when it is closed or times out."""

    def __init__(self, endpoint: Endpoint, timeout: float = 30, tls: ssl.SSLContext | None = None) -> None:
        self.socket = open_socket(endpoint, timeout, tls)
        self.input = self.socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __call__(self, *command: Argument) -> Reply:
        return self.pipeline([command])[0]

    def text(self, *command: str | int) -> Reply:
        """Sends and returns strings with one character per byte, and raises ReplyError for an error reply."""
        return to_text(self(*(str(part).encode("latin-1") for part in command)))

    def pipeline(self, commands: Sequence[Command]) -> list[Reply]:
        self.send(commands)
        return [self.read() for _ in commands]

    def send(self, commands: Sequence[Command]) -> None:
        self.socket.sendall(b"".join(map(encode, commands)))

    def read(self) -> Reply:
        line = self.input.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server closed the connection")
        kind = chr(line[0])
        text = line[1:-2].decode("latin-1")
        match kind:
            case "+":
                return text
            case "-":
                return Error(text)
            case ":":
                return int(text)
            case "$":
                return None if text == "-1" else self.read_bulk(int(text))
            case "=":
                return Typed(kind, self.read_bulk(int(text)))
            case "*" if text != "-1":
                return [self.read() for _ in range(int(text))]
            case "%" | "~" | ">":
                return Typed(kind, [self.read() for _ in range(int(text) * (2 if kind == "%" else 1))])
            case _:
                return Typed(kind, text)

    def read_bulk(self, length: int) -> bytes:
        data = self.input.read(length + 2)
        if len(data) < length + 2:
            raise ConnectionError("the server closed the connection")
        return data[:-2]

    def abort(self) -> None:
        """Ends a read that another thread is blocked in."""
        self.socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.input.close()
        self.socket.close()


def responds_to_ping(port: int, tls: ssl.SSLContext | None = None) -> bool:
    with suppress(OSError), Client(port, tls=tls) as client:
        return bool(client("PING") == "PONG")
    return False
