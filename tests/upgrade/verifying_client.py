"""Writes keys through any node, and verifies them through all nodes."""

import random
from collections import Counter

from tests.support.polling import wait_until
from tests.support.resp import Client, ReplyError

RETRYABLE = ("TRYAGAIN", "LOADING")


class UnknownOutcome(AssertionError):
    """A command may or may not have been applied. This is acceptable only during a restart or a failover."""


def count_readiness_losses(node):
    return node.log.read_text().count("this node is no longer ready")


class RedisClient:
    """Belongs to one thread at a time."""

    def __init__(self, nodes, old_binaries):
        self.nodes = nodes
        self.old_binaries = old_binaries
        self.connections = {}
        # For each connection, the number of its node's outages that had ended before it was opened.
        self.readiness_losses = {}
        # The last acknowledged content of each key.
        self.contents = {}
        # For each key, the processes that have caught up with that content.
        self.readers = {}
        self.acknowledged = 0
        # The processes that have acknowledged a write.
        self.writers = set()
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
        assert reply == write.reply, what
        self.writers.add(node.process)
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
        """Every node's first reply must be the last acknowledged content of every key."""
        for node in self.nodes:
            for key, content in self.contents.items():
                assert self._await(node, key, content, f"for {key}", allowed=[])

    def time_to_live(self, node, key):
        return self._call(node, "TTL", key)

    def _send(self, command, processes):
        node = random.choice(
            [it for it in self.nodes if it.is_serving and (processes is None or it.process in processes)]
        )
        return node, self._call(node, *command)

    def _await(self, node, key, content, context, allowed=None):
        """Returns False if the node stops first. `allowed` lists what else it may return meanwhile; None: anything."""

        def has_content():
            seen = self._read(node, key, content)
            if seen != content and allowed is not None:
                is_allowed = (seen or None) in [other or None for other in allowed]
                assert is_allowed, f"{context}, {self._describe(node)} returns {seen!r:.200}, not {allowed!r:.200}"
            return seen == content

        process = node.process

        def has_stopped():
            return not node.is_serving or node.process is not process

        what = f"{self._describe(node)} returns {content!r:.200} {context}"
        wait_until(what, lambda: has_stopped() or has_content(), ignore=(UnknownOutcome,))
        return not has_stopped()

    def _read(self, node, key, like):
        if isinstance(like, dict):
            items = self._call(node, "HGETALL", key) or []
            return dict(zip(items[::2], items[1::2], strict=True))
        if isinstance(like, set):
            return set(self._call(node, "SMEMBERS", key) or [])
        return self._call(node, "GET", key)

    def _call(self, node, *command):
        process = node.process
        try:
            if process not in self.connections:
                self.readiness_losses[process] = count_readiness_losses(node) - (not node.is_ready())
                self.connections[process] = Client(node.redis_port, timeout=20)
            return self.connections[process].text(*command)
        except ReplyError as error:
            assert str(error).startswith(RETRYABLE), f"{command[0]} at {self._describe(node)}: {error}"
            raise UnknownOutcome(str(error)) from error
        except OSError as error:
            if connection := self.connections.pop(process, None):
                connection.close()
            if not node.is_serving or node.process is not process:
                raise UnknownOutcome("the node was stopping") from error
            # On a busy machine, a slow node is evicted, and then closes its connections so that clients fail over.
            what = f"{self._describe(node)} logs why {command[0]} failed: {error}"
            wait_until(what, lambda: count_readiness_losses(node) > self.readiness_losses[process])
            raise UnknownOutcome("the node was not ready") from error

    def _describe(self, node):
        return f"{node.name} ({'old' if node.binaries == self.old_binaries else 'new'})"
