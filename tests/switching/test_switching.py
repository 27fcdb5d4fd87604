"""Switches Express and Django sites under load from real stores to Sojourn, by the steps of the guide."""

from collections import Counter
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.ports import is_open, reserve_ports
from tests.support.processes import running, wait_for_server
from tests.switching.stores import STORES
from tests.switching.visitors import NOBODY, Load, Visitor

# Django has no session engine for MongoDB.
SWITCHES = [
    (site, store) for site in ("express", "django") for store in STORES if (site, store) != ("django", "mongodb")
]


@pytest.mark.parametrize(("site", "store"), SWITCHES)
def test_switch_logs_nobody_out_and_undoes_no_logout(request, cluster, stack, tmp_path, site, store):
    command = request.getfixturevalue(f"{site}_command")
    store_url = stack.enter_context(STORES[store](tmp_path))

    def start(node=None, switch_at=None):
        """Starts an instance on the previous store, on Sojourn if it has a node, or on both if it has a time too."""
        port = reserve_ports()
        env = {
            "PORT": port,
            "STORE_URL": None if node and not switch_at else store_url,
            "SWITCH_AT": switch_at and switch_at.isoformat(),
            "SOJOURN_URL": node and f"http://127.0.0.1:{node.api_port}",
            "SOJOURN_API_KEY": cluster.api_key,
            "SOJOURN_NAMESPACE": f"{site}-{store}",
        }
        log = tmp_path / f"site-{port}.log"
        wait_for_server(stack.enter_context(running(*command, env=env, log=log)), log, lambda: is_open(port))
        return port

    eu_1, eu_2, eu_3, us = cluster.nodes
    old = start()
    final = start(eu_3)
    # This instance never reaches its switch, as if its clock were far behind.
    lagging = start(eu_1, datetime.now(UTC) + timedelta(hours=1))
    absent = [Visitor(f"absent-{number}") for number in range(60)]
    for visitor in absent:
        visitor.log_in(old)
        visitor.visit(old, "/copy")
    assert absent[0].clone().visit(final, "/me") == NOBODY, "the control without a previous store"

    with closing(Load([old])) as load:
        load.run_on([old])
        load.run_on([old, lagging])
        load.run_on([lagging], steps=2)
        switch_at = datetime.now(UTC) + timedelta(seconds=8)
        new = [start(node, switch_at) for node in (eu_2, us)]
        while datetime.now(UTC) < switch_at:
            load.run_on([lagging, *new], steps=2)
        load.run_on([lagging, *new])
        load.run_on(new)

        ended = [visitor.clone() for visitor in absent[:40]]
        for visitor in absent[:20]:
            Visitor("support").visit(new[0], f"/logout-everywhere/{visitor.user}")
        for visitor in absent[20:40]:
            visitor.log_out(new[1])
        for visitor in ended:
            Visitor("slow").visit(old, f"/restore/{visitor.user}")
            assert visitor.clone().visit(old, "/me") != NOBODY, "the previous store has the session"

    cluster.settle()
    # Each visitor's first request adopts the session, so the last one works without the previous store.
    for visitor in [*load.visitors, *absent[40:], *load.logged_out, *ended]:
        for port in [*new, final]:
            assert visitor.clone().visit(port, "/me") == visitor.expected, visitor.user
    steps = dict(sum(load.steps, Counter()))
    print(f"\n{site} from {store}: {steps}; {len(load.logged_out) + len(ended)} logouts stayed final")
