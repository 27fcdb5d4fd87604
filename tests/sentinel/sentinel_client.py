"""The redis-py client of this suite."""

import os
import sys

from redis.sentinel import Sentinel

options = {"password": os.environ["PASSWORD"], "ssl": True, "ssl_ca_certs": os.environ["CA_FILE"], "socket_timeout": 5}
nodes = [("localhost", int(port)) for port in os.environ["SENTINEL_PORTS"].split(",")]
# By default redis-py retries a dead sentinel before it asks the next one.
master = Sentinel(nodes, sentinel_kwargs=options | {"retry": None}).master_for("mymaster", **options)
for _ in sys.stdin:
    count = master.incr("redis-py")
    print(master.connection_pool.master_address[1], count, flush=True)
