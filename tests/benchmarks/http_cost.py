"""Measures a node's CPU time per HTTP request, relative to a 404 response. Needs `wrk`.

Usage: python3 -m tests.benchmarks.http_cost BIN_DIR
"""

import json
import re
import statistics
import sys
import tempfile
from pathlib import Path

from tests.benchmarks.usage import cpu_us
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.processes import run

CONFIG = """
http.gateway = [
  { name = "plain", namespace = "shop", cookie = "sid" },
  { name = "jwt", namespace = "shop", cookie = "sid", audience = "backend" },
]
"""
SESSION_COUNT = 1_000
TURNS = 3
SERVICE = "/sojourn.session.v1.SessionService"
# The path and the fields of the JSON body.
CASES: dict[str, tuple[str, dict[str, object] | None]] = {
    "404": ("/missing", None),
    "JSON Get": (f"{SERVICE}/Get", {}),
    "JSON Update": (f"{SERVICE}/Update", {"changes": {"setAttributes": {"field0": {"text": "b" * 64}}}}),
    "Gateway check": ("/gateway/plain", None),
    "Gateway check with a JWT": ("/gateway/jwt", None),
}


def write_script(cluster: Cluster, session_ids: list[str], case: str) -> Path:
    path, fields = CASES[case]

    def request(session_id: str) -> str:
        body = "" if fields is None else json.dumps({"namespace": NAMESPACE, "sessionId": session_id, **fields})
        head = [f"{'POST' if body else 'GET'} {path} HTTP/1.1", "Host: localhost", f"Cookie: sid={session_id}"]
        head += [f"Sojourn-Api-Key: {cluster.api_key}", "Content-Type: application/json"]
        return json.dumps("\r\n".join([*head, f"Content-Length: {len(body)}", "", body]))

    script = cluster.directory / "requests.lua"
    requests = ",".join(map(request, session_ids))
    script.write_text(f"local all = {{{requests}}}\nrequest = function() return all[math.random(#all)] end")
    return script


def send_requests(cluster: Cluster, script: Path, case: str) -> int:
    """Returns the number of requests."""
    report = run("wrk", "-t1", "-c48", "-d3s", "-s", script, cluster.url("eu"))
    assert ("Non-2xx" in report) == (case == "404"), report
    return int(re.findall(r"(\d+) requests in", report)[0])


def measure(cluster: Cluster, session_ids: list[str], case: str) -> float:
    script = write_script(cluster, session_ids, case)
    pids = [cluster.nodes[0].process.pid]
    before = cpu_us(pids)
    count = send_requests(cluster, script, case)
    return (cpu_us(pids) - before) / count


def create_session(cluster: Cluster, user: int) -> str:
    attributes = {f"field{index}": {"text": "a" * 64} for index in range(8)}
    changes = {"setAttributes": attributes, "setAuth": {"principal": f"user{user}", "level": 1}}
    return str(cluster.call("eu", "Create", changes=changes)["sessionId"])


def main(binaries: Path) -> None:
    with tempfile.TemporaryDirectory() as directory, Cluster(binaries, Path(directory), eu=1) as cluster:
        cluster.start(CONFIG)
        session_ids = [create_session(cluster, user) for user in range(SESSION_COUNT)]
        turns = []
        for turn in range(TURNS):
            print(f"Turn {turn + 1} of {TURNS}", file=sys.stderr)
            turns.append({case: measure(cluster, session_ids, case) for case in CASES})
    for case in CASES:
        ratio = statistics.median(turn[case] / turn["404"] for turn in turns)
        print(f"| {case} | {statistics.median(turn[case] for turn in turns):.1f} µs | {ratio:.1f} |")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
