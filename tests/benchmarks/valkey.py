"""Valkey as the peer, and its load generator. Valkey's packages install both under the names of Redis."""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.redis_server import RedisServer, running_redis
from tests.support.resp import Client

KEY = "sess:0123456789abcdefghij__rand_int__"
VALUE = "a" * 512
TTL_S = "86400"
SET = ["SET", KEY, VALUE, "EX", TTL_S]
EXPIRE = ["EXPIRE", KEY, TTL_S]
GET = ["GET", KEY]


def key_name(number: int) -> str:
    return KEY.replace("__rand_int__", f"{number:012}")


def start_primary_and_replicas(stack: ExitStack, route: Callable[[int], int] = lambda port: port) -> list[RedisServer]:
    primary = stack.enter_context(running_redis("appendonly yes"))
    settings = ["appendonly yes", f"replicaof 127.0.0.1 {route(primary.port)}"]
    replicas = [stack.enter_context(running_redis(*settings)) for _ in range(2)]
    with Client(primary.port) as client:
        assert "valkey_version" in client.text("INFO"), "redis-server must be Valkey"
        wait_until("the replicas are online", lambda: client.text("INFO").count("state=online") == len(replicas))
    return [primary, *replicas]


def run_load(ports: Sequence[int], connections: int, requests: int, *options: object) -> list[str]:
    """Spreads the connections over the ports, and returns a CSV report for each."""
    ports = ports[:connections]
    share = ["--csv", "-c", connections // len(ports), "-n", requests // len(ports)]
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda port: run("redis-benchmark", "-p", port, *share, *options, timeout=3_600), ports))


def write_each_key(port: int, key_count: int, command: Sequence[str]) -> None:
    run_load([port], 2, key_count, "-P", 100, "-r", key_count, "--sequential", *command)
