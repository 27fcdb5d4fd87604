"""A migration reports its progress, and continues where a kill interrupted it."""

import re

from tests.storage.sessions import Sessions
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.shim import Disk, Shim

# Enough to start, and to copy a part of the sessions.
STEPS_PER_START = 60


def test_migration_finishes_although_every_start_is_killed(stack, binaries, tmp_path, legacy_binaries):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1))
    cluster.configure()
    (node,) = cluster.nodes
    node.start(legacy_binaries)
    node.wait_until_ready()
    sessions = Sessions()
    sessions.write(node, range(60_000))
    node.stop()
    shim = Shim(tmp_path / "faults")
    node.launcher = shim.launcher
    starting_percents = []
    while not (node.directory / "data/segments").exists():
        assert len(starting_percents) < 30, starting_percents
        node.log.write_text("")
        shim.set_disk(Disk.HEALTHY)
        shim.set_disk_at_step(Disk.KILLING, STEPS_PER_START)
        node.start(binaries)
        wait_until("the start ends", lambda: node.process.poll() or node.is_ready(), ignore=(OSError,))
        starting_percents.append(int(re.findall(r"migrating .* percent=(\d+)", node.log.read_text())[0]))
    assert starting_percents == sorted(starting_percents)
    assert starting_percents[0] == 0 < starting_percents[-1]
    node.launcher = ()
    node.restart()
    assert sessions.check(node)
    node.stop()
    node.start(legacy_binaries)
    assert node.process.wait() == 1, "the old release must reject the new format"
