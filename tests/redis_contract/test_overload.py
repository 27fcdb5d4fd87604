"""An overloaded node rejects late commands without running them, but never a logout."""

import itertools
from concurrent.futures import ThreadPoolExecutor

from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.resp import Error


def test_only_many_late_connections_get_rejections_and_those_change_nothing(stack, binaries, tmp_path):
    (node,) = stack.enter_context(Cluster(binaries, tmp_path, eu=1)).start("redis.queue_timeout_ms = 10").nodes
    keys = (f"counter:{number}" for number in itertools.count())
    applied = {}

    def count_rejections(key):
        with node.connect() as client:
            replies = client.pipeline([("INCR", key), ("DEL", "sess:absent")] * 5_000)
        assert set(replies[1::2]) == {0}
        rejections = [reply for reply in replies if isinstance(reply, Error)]
        assert all("TRYAGAIN" in str(reply) for reply in rejections)
        applied[key] = 5_000 - len(rejections)
        return len(rejections)

    with ThreadPoolExecutor(16) as pool:
        assert sum(pool.map(count_rejections, itertools.islice(keys, 3))) == 0
        wait_until("commands are rejected", lambda: sum(pool.map(count_rejections, itertools.islice(keys, 16))))
    with node.connect() as client:
        wait_until("only the others ran", lambda: {key: client("INCRBY", key, 0) for key in applied} == applied)
