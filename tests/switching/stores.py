"""Starts the real stores that sites switch from. Each context yields its store's URL."""

import getpass
from contextlib import contextmanager

from tests.support import tools
from tests.support.databases import running_postgres
from tests.support.ports import is_open, reserve_ports
from tests.support.processes import running, wait_for_server
from tests.support.redis_server import running_redis


@contextmanager
def redis(_directory):
    with running_redis() as server:
        yield f"redis://127.0.0.1:{server.port}"


@contextmanager
def postgresql(_directory):
    with running_postgres() as port:
        yield f"postgresql://site@127.0.0.1:{port}/postgres"


@contextmanager
def mongodb(directory):
    mongod = tools.conda("mongodb=8.3.7") / "mongod"
    with listening(directory, mongod, "--bind_ip", "127.0.0.1", "--nounixsocket", "--dbpath", directory) as port:
        yield f"mongodb://127.0.0.1:{port}/site"


@contextmanager
def memcached(directory):
    tools.apt("memcached")
    with listening(directory, "memcached", "--listen", "127.0.0.1", "--user", getpass.getuser()) as port:
        yield f"memcached://127.0.0.1:{port}"


@contextmanager
def listening(directory, *command):
    port = reserve_ports()
    log = directory / "store.log"
    with running(*command, "--port", port, log=log) as process:
        wait_for_server(process, log, lambda: is_open(port))
        yield port


STORES = {"redis": redis, "postgresql": postgresql, "mongodb": mongodb, "memcached": memcached}
