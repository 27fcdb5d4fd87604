"""A consumer of `sojourn watch` that can pause and resume, and the requests whose events it expects."""

import base64
import json
import subprocess
from contextlib import contextmanager

from tests.support.cluster import NAMESPACE
from tests.support.polling import wait_until
from tests.support.processes import running, wait_for_server
from tests.support.web import call_api


class Consumer:
    def __init__(self, cluster, name, *options):
        self.cluster, self.options = cluster, options
        self.cursor, self.output, self.log = (cluster.directory / f"{name}.{kind}" for kind in ("cursor", "out", "log"))

    @contextmanager
    def connected(self):
        self.log.write_text("")
        command = [*self.cluster.command, "watch", NAMESPACE, "--json", "--cursor", self.cursor, *self.options]
        saved = self.saved_at()
        with (
            self.output.open("a") as output,
            self.log.open("a") as log,
            running(*command, stdout=output, stderr=log, stdin=subprocess.DEVNULL) as process,
        ):
            wait_for_server(process, self.log, lambda: self.saved_at() != saved)
            yield self

    def saved_at(self):
        return self.cursor.exists() and self.cursor.stat().st_mtime_ns

    def paused(self):
        """Saves a cursor before any event."""
        with self.connected():
            return self

    def events(self, kind=None):
        events = map(json.loads, self.output.read_text().split("\n")[:-1])
        return [event for event in events if kind in (None, event["event"])]

    def wait_for(self, kind, keys):
        def missing():
            return set(keys) - {event["key"] for event in self.events(kind)}

        try:
            wait_until(f"every {kind} event has arrived", lambda: not missing(), interval=0.1)
        except AssertionError as failure:
            failure.add_note(f"{len(missing())} are missing, with {len(self.events('missed'))} gaps")
            raise

    def catch_up(self, kind, keys):
        with self.connected():
            self.wait_for(kind, keys)
        return self

    def live_table(self):
        """Applies the rules of state mode, and returns the principal of each live session."""
        rows, unconfirmed = {}, {}
        for event in self.events():
            kind, partition = event["event"], event["partition"]
            if kind == "scan_started":
                unconfirmed[partition] = {key for key, row in rows.items() if row["partition"] == partition}
            elif kind == "scan_finished":
                for key in unconfirmed.pop(partition, ()):
                    rows.pop(key, None)
            elif kind == "state":
                rows[event["key"]] = event
                unconfirmed.get(partition, set()).discard(event["key"])
            elif kind in ("revoked", "expired"):
                generation = rows.get(event["key"], {}).get("generation")
                if (generation or "") <= (event["generation"] or ""):
                    rows.pop(event["key"], None)
        return {key: row["principal"] for key, row in rows.items()}


def login(cluster, principal, region="eu", note="", **fields):
    """Returns the session's ID, and its key in the feed."""
    changes = {"setAuth": {"principal": principal}, "setAttributes": {"note": {"text": note}}}
    created = cluster.call(region, "Create", changes=changes, **fields)
    session = created["session"]
    if "feedKey" not in session:
        session = cluster.call(region, "Get", sessionId=created["sessionId"])["session"]
    return created["sessionId"], base64.b64decode(session["feedKey"]).hex()


def write(cluster, session, note, region="eu"):
    cluster.call(region, "Update", sessionId=session, changes={"setAttributes": {"note": {"text": note}}})


def logout(cluster, session, region="eu"):
    cluster.call(region, "Revoke", sessionId=session, reason="logout")


def call_directory(cluster, method, **fields):
    path, request = f"sojourn.directory.v1.DirectoryService/{method}", {"namespace": NAMESPACE, **fields}
    response = call_api(cluster.nodes[0].api_port, cluster.api_key, path, request)
    assert response.status == 200, response.body


def restart(node, binaries):
    node.stop()
    node.start(binaries)
    node.wait_until_ready()
