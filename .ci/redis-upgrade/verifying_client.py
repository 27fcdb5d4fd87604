"""Writes keys through any node, and verifies them through all nodes."""

import contextlib
import random
import time
from collections import Counter

from checks import DEADLINE_S, POLL_S, Failure, expect, require
from resp import Connection, ErrorReply

# With more nodes than replicas in a region, format 5 returns this for a once deleted key at a node that forwards.
FORWARDING_FAULT = "ERR the session was revoked"
RETRYABLE = ("TRYAGAIN", "LOADING")


class UnknownOutcome(Failure):
    """A command may or may not have been applied. This is acceptable only while nodes restart."""


class ForwardingFault(Failure):
    """An old node has rejected a command because of its known fault."""


class Client:
    """Belongs to one thread at a time."""

    def __init__(self, nodes, old_binaries):
        self.nodes = nodes
        self.old_binaries = old_binaries
        self.connections = {}
        # The last acknowledged content of each key.
        self.contents = {}
        # For each key, the processes that have caught up with that content.
        self.readers = {}
        self.acknowledged = 0
        self.unknown_outcomes = Counter()

    def apply(self, write):
        """Returns once all serving nodes have the write. If its outcome is unknown, the key is no longer tracked."""
        key = write.key
        previous = self.contents.pop(key, None)
        # Replication between regions is asynchronous, so a node that has just restarted may still lack the last write.
        current = self.readers.pop(key, None)
        if current is not None:
            for node in self.nodes:
                if node.process not in current and self._await(node, key, previous, f"before {write.command[0]} {key}"):
                    current.add(node.process)
        try:
            node, reply = self._send(write.command, current)
        except UnknownOutcome as outcome:
            self.unknown_outcomes[str(outcome)] += 1
            raise
        what = f"{write.command[0]} {key} at {self._describe(node)}"
        expect(reply, write.reply, what)
        readers = set()
        for reader in self.nodes:
            process = reader.process
            is_current = current is None or process in current
            if self._await(reader, key, write.content, f"after {what}", [previous] if is_current else None):
                readers.add(process)
        self.contents[key] = write.content
        self.readers[key] = readers
        self.acknowledged += 1

    def verify(self):
        """Every serving node must return the last acknowledged content of every key at the first attempt."""
        for node in self.nodes:
            for key, content in self.contents.items():
                with contextlib.suppress(ForwardingFault):
                    expect(self._read(node, key, content), content, f"{key} at {self._describe(node)}")

    def time_to_live(self, node, key):
        return self._call(node, "TTL", key)

    def _send(self, command, processes):
        for node in random.sample(self.nodes, len(self.nodes)):
            if node.is_serving and (processes is None or node.process in processes):
                with contextlib.suppress(ForwardingFault):
                    return node, self._call(node, *command)
        raise Failure(f"every node rejects {command[0]}")

    def _await(self, node, key, content, context, allowed=None):
        """Returns False if the node stops first. `allowed` lists what else it may return meanwhile; None: anything."""
        deadline = time.monotonic() + DEADLINE_S
        while node.is_serving:
            try:
                seen = self._read(node, key, content)
            except ForwardingFault:
                return True
            except UnknownOutcome as outcome:
                seen = outcome
            else:
                if seen == content:
                    return True
                is_allowed = allowed is None or (seen or None) in [other or None for other in allowed]
                require(is_allowed, f"{context}, {self._describe(node)} returns {seen!r:.200}, not {allowed!r:.200}")
            require(time.monotonic() < deadline, f"{context}, {self._describe(node)} still returns {seen!r:.200}")
            time.sleep(POLL_S)
        return False

    def _read(self, node, key, like):
        if isinstance(like, dict):
            items = self._call(node, "HGETALL", key) or []
            return dict(zip(items[::2], items[1::2], strict=True))
        if isinstance(like, set):
            return set(self._call(node, "SMEMBERS", key) or [])
        return self._call(node, "GET", key)

    def _call(self, node, *command):
        process = node.process
        is_old = node.binaries == self.old_binaries
        try:
            if process not in self.connections:
                self.connections[process] = Connection(node.redis_port)
            return self.connections[process](*command)
        except ErrorReply as error:
            if is_old and str(error).startswith(FORWARDING_FAULT):
                raise ForwardingFault from error
            require(str(error).startswith(RETRYABLE), f"{command[0]} at {self._describe(node)}: {error}")
            raise UnknownOutcome(str(error)) from error
        except OSError as error:
            if connection := self.connections.pop(process, None):
                connection.close()
            was_stopped = not node.is_serving or node.process is not process
            require(was_stopped, f"{command[0]} at {self._describe(node)}: {error}")
            raise UnknownOutcome("the node was stopping") from error

    def _describe(self, node):
        return f"{node.name} ({'old' if node.binaries == self.old_binaries else 'new'})"
