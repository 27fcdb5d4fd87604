"""Redis clients that keep reading a fixed set of live and logged-out sessions."""

import ssl
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress

from tests.engines.kubernetes.engine import SERVICE, Engine
from tests.support.resp import Client, Error, encode

SESSION_COUNT = 200
# The value of each session, or None for one that is logged out.
SESSIONS = {f"sess:read-{number}": b"%d" % number if number % 2 else None for number in range(SESSION_COUNT)}
READS = [("GET", key) for key in SESSIONS]
CHECK_CONNECTIONS = 4
CHECK_INTERVAL_S = 2
SURGE_CONNECTIONS = 96
SURGE_PIPELINE = b"".join(map(encode, [*READS, ("PING",)]))


class Readers:
    """Connects through the Service of eu. `outcomes` counts the replies."""

    def __init__(self, engine: Engine) -> None:
        secret = engine.secret("shop-eu", "sojourn-client-shop")
        self.outcomes: Counter[str] = Counter()
        self._outcomes_lock = threading.Lock()
        self._sandbox = engine.sandbox
        self._address = engine.get("eu", "service", "sojourn")["spec"]["clusterIP"]
        self._password = secret["redis-password"]
        self._tls = ssl.create_default_context(cadata=secret["ca.crt"])

    def create_sessions(self) -> None:
        """Creates all sessions, and logs half of them out."""
        with self._connect() as client:
            for number, (key, value) in enumerate(SESSIONS.items()):
                client.text("SET", key, number, "EX", 7200)
                if value is None:
                    client.text("DEL", key)

    def checking(self) -> AbstractContextManager[None]:
        """Keeps reading all sessions at a low rate, and counts the outcomes."""
        return self._repeating(self._check_sessions, CHECK_CONNECTIONS, CHECK_INTERVAL_S)

    def surging(self) -> AbstractContextManager[None]:
        """Keeps reading as fast as the nodes respond."""
        return self._repeating(read_without_parsing, SURGE_CONNECTIONS, interval_s=0)

    @contextmanager
    def _repeating(self, action: Callable[[Client], None], connections: int, interval_s: float) -> Iterator[None]:
        stopping = threading.Event()

        def repeat() -> None:
            while not stopping.is_set():
                # A node closes its connections when it stops.
                with suppress(OSError), self._connect() as client:
                    while not stopping.wait(interval_s):
                        action(client)

        with ThreadPoolExecutor(connections) as threads:
            results = [threads.submit(repeat) for _ in range(connections)]
            try:
                yield
            finally:
                stopping.set()
        for result in results:
            result.result()

    @contextmanager
    def _connect(self) -> Iterator[Client]:
        connection = self._tls.wrap_socket(self._sandbox.connect(self._address, 6379), server_hostname=SERVICE)
        with Client(connection) as client:
            client.text("AUTH", self._password)
            yield client

    def _check_sessions(self, client: Client) -> None:
        outcomes = Counter(map(classify, client.pipeline(READS), SESSIONS.values()))
        with self._outcomes_lock:
            self.outcomes += outcomes


def read_without_parsing(client: Client) -> None:
    """Parsing the replies would saturate this process before the nodes."""
    client.socket.sendall(SURGE_PIPELINE)
    replies = b""
    while not replies.endswith(b"+PONG\r\n"):
        if not (chunk := client.socket.recv(65_536)):
            raise ConnectionError("the node closed the connection")
        replies += chunk


def classify(reply: object, expected: bytes | None) -> str:
    if reply == expected:
        return "correct"
    if isinstance(reply, Error):
        return "error"
    if reply is None:
        return "not found"
    return "logout undone" if expected is None else "wrong value"
