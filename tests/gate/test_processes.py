"""Concurrent steps must clean up their own processes, and no others."""

import os
import select
from subprocess import PIPE

from tests.support.polling import DEADLINE_S
from tests.support.processes import exchange_line, running


def test_cleanup_spares_a_process_that_has_reused_the_pid():
    with running("cat", stdin=PIPE, stdout=PIPE) as bystander:
        with running("true") as finished:
            finished.wait()
            finished.pid = bystander.pid
        assert exchange_line(bystander, "alive") == "alive"


def test_cleanup_kills_the_children_of_a_process_that_has_exited(stack):
    with running("sh", "-c", "sleep infinity &", stdout=PIPE) as parent:
        output = stack.enter_context(os.fdopen(os.dup(parent.stdout.fileno())))
        parent.wait()
        assert not select.select([output], [], [], 0)[0], "the child keeps the pipe open"
    assert select.select([output], [], [], DEADLINE_S)[0]
