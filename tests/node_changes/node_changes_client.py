"""The redis-py client of this suite, with default settings.

Each of ten connections saves and reads a session every 40 ms. Each line of input prints the outcomes so far.
"""

import itertools
import json
import os
import secrets
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable

import redis

CONNECTIONS = 10
REQUEST_INTERVAL_SECONDS = 0.04
outcomes: Counter[str] = Counter()
lock = threading.Lock()


def count(command: Callable[..., object], *arguments: str) -> None:
    """Runs a command and records how it ended."""
    outcome = "ok"
    try:
        command(*arguments)
    except redis.BusyLoadingError:
        outcome = "reply LOADING"
    except redis.exceptions.TryAgainError as error:
        outcome = f"reply to {command.__name__}: TRYAGAIN {error}"
    except redis.ResponseError as error:
        outcome = f"reply to {command.__name__}: {error!r}"
    except redis.RedisError as error:
        outcome = f"connection {error}"
    with lock:
        outcomes[outcome] += 1


def run() -> None:
    """Sends requests on one connection."""
    client = redis.from_url(os.environ["REDIS_URL"])
    keys = [f"sess:{secrets.token_hex(16)}" for _ in range(50)]
    for requests, key in enumerate(itertools.cycle(keys)):
        count(client.set, key, json.dumps({"passport": {"user": key}, "requests": requests}))
        count(client.get, key)
        time.sleep(REQUEST_INTERVAL_SECONDS)


for _ in range(CONNECTIONS):
    threading.Thread(target=run, daemon=True).start()
for _line in sys.stdin:
    with lock:
        print(json.dumps(outcomes), flush=True)
