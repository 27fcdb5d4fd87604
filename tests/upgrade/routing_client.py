"""For each line on stdin, uses some sessions through each URL in the arguments, and prints how many nodes it routes to."""

import sys

import sojourn

clients = [sojourn.Client(url, timeout=60) for url in sys.argv[1:]]
for _ in sys.stdin:
    counts = []
    for client in clients:
        for _ in range(10):
            session = client.update(client.create().id, increment={"n": 1})
            assert client.get(session.id).counters == {"n": 1}
        routes = client._nodes._router.get()._table.routes_by_id.values()
        counts.append(sum(route.verified is not None for route in routes))
    print(*counts, flush=True)
