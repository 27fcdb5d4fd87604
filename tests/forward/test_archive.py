"""The file sink."""

import json
import os
from dataclasses import replace
from urllib.parse import urlsplit

from tests.support.cluster import NAMESPACE
from tests.support.polling import wait_until
from tests.support.web import fetch


def read_archive(directory):
    lines = [line for file in sorted(directory.glob("*.jsonl")) for line in file.read_text().split("\n")[:-1]]
    return [json.loads(line) for line in lines]


def test_every_kind_of_logout_is_a_revocation(app, tmp_path):
    # The OIDC provider is configured for this namespace.
    app = replace(app, namespace=NAMESPACE)
    app.spawn("archive", "--dir", tmp_path, log=tmp_path / "log")
    wait_until("the archive has started", (tmp_path / "cursor").exists)
    sessions = {name: app.log_in(name, {"oidc_sid": {"text": name}}) for name in ("global", "oidc", "namespace")}

    def ending(name):
        def lines():
            return [line for line in read_archive(tmp_path) if line.get("key") == sessions[name].key]

        wait_until(f"the {name} logout is archived", lines)
        assert all(line["id"] for line in lines())
        return {(line["event"], line["principal"], line["reason"]) for line in lines()}

    app.cli("principal", "logout", "global")
    assert ending("global") == {("revoked", "global", "everywhere")}
    token = fetch(urlsplit(os.environ["PROVIDER_URL"]).port, "/logout-token/oidc").body
    form = [("Content-Type", "application/x-www-form-urlencoded")]
    fetch(app.cluster.nodes[0].api_port, "/oidc/sso/backchannel-logout", form, b"logout_token=" + token)
    assert ending("oidc") == {("revoked", "oidc", "oidc_logout")}
    app.cli("namespace", "logout")
    assert ending("namespace") == {("revoked", "namespace", "namespace")}


def test_erasure_is_archived(app, tmp_path):
    app.forwarder(f"--to=file://{tmp_path}").start()
    app.log_in("ada")
    app.cli("principal", "erase", "ada")
    wait_until("both are archived", lambda: {it["event"] for it in read_archive(tmp_path)} == {"revoked", "erased"})


def test_archive_continues_a_file_url_and_adds_final_states(app, tmp_path):
    forwarder = app.forwarder(f"--to=file://{tmp_path}").start()
    first = app.log_out(app.log_in())
    forwarder.wait_for_metric("events_total", 1)
    forwarder.stop()
    second = app.log_out(app.log_in())
    app.cli("archive", f"--dir={tmp_path}", "--count=1", "--file-bytes-max=1B")
    assert [(it["key"], bool(it["final_state"])) for it in read_archive(tmp_path)] == [(first, False), (second, True)]
    assert (tmp_path / "ended-000002.jsonl").exists()
