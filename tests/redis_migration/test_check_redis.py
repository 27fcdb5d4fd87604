"""`sojourn check redis` against redis-server."""

import json
import re

import pytest

from tests.redis_migration.servers import PASSWORD
from tests.redis_migration.shared_site import USERS, Site, check, check_as_text, problems, verdicts
from tests.support.ports import reserve_ports
from tests.support.redis_server import running_redis
from tests.support.resp import Client

# The permissions that the guide lists.
CHECK_ACL = "+info +select +scan +type +strlen +get +hlen +hgetall +scard +zcard +memory|usage +cluster|nodes"
MEBIBYTE = 1 << 20


@pytest.fixture
def start(stack):
    def start_site(*settings):
        port = stack.enter_context(running_redis(*settings)).port
        return Site(stack.enter_context(Client(port))), f"127.0.0.1:{port}"

    return start_site


def counter(site, section, name):
    return int(re.search(rf"{name}[:=](\d+)", site.client.text("INFO", section))[1])


def test_a_default_site_has_no_findings_on_any_run(binaries, start):
    site, url = start()
    site.add_express_sessions("sess:")
    site.add_spring_sessions("spring:session", 12, is_indexed=True)
    site.send(("SET", "rlflx:lovelace", 1), ("SET", f"lock:{site.new_id()}", "x"))
    first = check(binaries, url)
    assert (first["server"], first["findings"], first["not_examined"]) == ("redis", [], [])
    assert verdicts(first) == {"sess:": ("final", "readable"), "spring:session:sessions:": ("final", "indexed")}
    assert {it["name"] for it in first["libraries"]} == {"express-session", "Spring Session", "rate-limiter-flexible"}
    assert check(binaries, url) == first
    assert "no problems found" in check_as_text(binaries, url)


def test_reports_what_must_stay_and_which_rules_to_add(binaries, start):
    site, url = start("databases 20")
    site.add_express_sessions("shop:sess:", user_field="accountId")
    site.add_homemade_sessions("login:")
    site.add_homemade_sessions("sid:")
    site.add_spring_sessions("spring:session", 3, is_indexed=False)
    site.send(("SET", "sid:default:1", "x"), ("SET", "flask_cache_price", "x"), ("SETRANGE", "page:1", MEBIBYTE, "x"))
    site.send(("SELECT", 1), ("RPUSH", "shop_database_queues:default", "job"), ("XADD", "events:1", "*", "a", "b"))
    site.send(("SELECT", 17), ("SET", "far", "x"))
    report = check(binaries, url, status=1)
    found = problems(report)
    assert {key: it["command"] for key, it in found.items()} == {
        ("unsupported_library", None): None,
        ("unsupported_commands", None): None,
        ("database_number", None): None,
        ("unsupported_type", "events:"): None,
        ("too_large", "page:"): None,
        ("key_listing", "flask_cache_"): "sojourn redis-rule set flask_cache_ --listed true --keep",
        ("logout_not_final", "login:"): "sojourn redis-rule set login: --after-delete never --principal user_id --keep",
        # `never` would discard writes to the other keys with this prefix.
        ("logout_not_final", "sid:"): None,
        ("user_unreadable", "shop:sess:"): "sojourn redis-rule set shop:sess: --principal accountId --keep",
        (
            "user_unreadable",
            "spring:session:sessions:",
        ): "sojourn redis-rule set spring:session:sessions: --principal PATH --keep",
    }
    assert report["unsupported_commands"] == {"rpush": 1, "xadd": 1}
    assert "Laravel queue" in found["unsupported_library", None]["problem"]
    assert "indexed repository" in found["user_unreadable", "spring:session:sessions:"]["remedy"]
    only = check(binaries, f"{url}/0", "--prefix", "login:", status=1)
    assert (list(verdicts(only)), len(only["not_examined"])) == (["login:"], 2)


def test_reports_eviction(binaries, start):
    site, url = start("maxmemory 4mb", "maxmemory-policy allkeys-lru")
    site.send(("SET", "page:0", "x"))
    assert [(it["cause"], it["severity"]) for it in check(binaries, url)["findings"]] == [("eviction", "notice")]
    for number in range(100):
        site.send(("SET", f"page:{number}", "x" * 100_000))
    assert ("eviction", None) in problems(check(binaries, url, status=1))


def test_prints_no_secret(binaries, start):
    site, url = start(f"user reader on >{PASSWORD} ~sess:* +@read +info")
    site.add_express_sessions("sess:")
    site.add_spring_sessions("spring:session", 60, is_indexed=True)
    site.add_keys_named_after_users()
    site.send(*(("RPUSH", f"inbox:{user}", user) for user in USERS), ("SET", b"\x1b[2J:\xff:x", "x"))
    site.secrets |= {PASSWORD, "\x1b"}
    for each in (url, f"redis://reader:{PASSWORD}@{url}"):
        site.assert_no_secret_in(check_as_text(binaries, each, status=1))
        site.assert_no_secret_in(json.dumps(check(binaries, each, status=1)))
    assert {"user:*:", "user:*:tokens:", "*:cart:", "cart:*:"} <= {
        it["prefix"] for it in check(binaries, url, status=1)["prefixes"]
    }
    site.assert_no_secret_in(check_as_text(binaries, f"redis://nobody:{PASSWORD}@{url}", status=3))


def test_only_reads_and_limits_its_commands(binaries, start, stack):
    site, url = start(f"user reader on >{PASSWORD} ~* {CHECK_ACL}")
    site.send(*(("HSET", f"page:{number}", "a", "b") for number in range(5_000)))
    site.send(("SELECT", 3))
    site.add_express_sessions("sess:")
    monitor = stack.enter_context(Client(int(url.split(":")[1])))
    monitor("MONITOR")
    report = check(binaries, f"redis://reader:{PASSWORD}@{url}", "--keys", 500)
    site.send(("ECHO", "end"))
    commands = []
    while (name := monitor.read().split('"')[1]) != "ECHO":
        commands.append(name)
    assert set(commands) == {"AUTH", "INFO", "SELECT", "SCAN", "TYPE", "STRLEN", "GET", "HLEN", "MEMORY", "HGETALL"}
    assert len(commands) < 4 * 500 + 50
    assert site.client("ACL", "LOG") == []
    assert report["examined"] == 500
    assert "sess:" in verdicts(report), "the large database has crowded out the small one"
    assert "key limit" in report["not_examined"][0]


def test_limits_its_bytes(binaries, start):
    site, url = start()
    site.send(("HSET", "large:hash", *(part for number in range(20) for part in (number, "x" * MEBIBYTE))))
    site.send(("SETRANGE", "large:string", 20 * MEBIBYTE, "x"))

    def bytes_read(status):
        before = counter(site, "stats", "total_net_output_bytes")
        report = check(binaries, url, status=status)
        return report, counter(site, "stats", "total_net_output_bytes") - before

    report, size = bytes_read(1)
    assert [cause for cause, _ in problems(report)] == ["too_large"]
    assert size < MEBIBYTE
    site.send(("FLUSHALL",), *(("SETRANGE", f"page:{number}", MEBIBYTE - 1, "x") for number in range(100)))
    report, size = bytes_read(0)
    assert "size limit" in report["not_examined"][0]
    assert 32 * MEBIBYTE < size < 65 * MEBIBYTE


def test_stops_at_its_timeout(binaries, start):
    site, url = start()
    site.add_express_sessions("sess:")
    report = check(binaries, url, "--timeout", "0s", status=4)
    assert report["examined"] == 0
    assert all("timeout" in line for line in report["not_examined"])


@pytest.mark.parametrize(
    ("denied", "status", "has_sessions", "remark"),
    [
        (["INFO"], 4, True, "INFO was rejected (ERR)"),
        (["SCAN"], 0, True, "RANDOMKEY"),
        (["SCAN", "RANDOMKEY"], 4, False, "RANDOMKEY was rejected (ERR)"),
        (["GET"], 4, False, "12 keys: GET was rejected (ERR)"),
    ],
)
def test_says_what_a_managed_service_denies(binaries, start, denied, status, has_sessions, remark):
    site, url = start("databases 4", *(f'rename-command {name} ""' for name in denied))
    site.send(("SELECT", 2))
    site.add_express_sessions("sess:")
    for _ in range(2):
        report = check(binaries, url, status=status)
        assert ("sess:" in verdicts(report)) == has_sessions
        assert [remark in line for line in report["not_examined"]] == [True]


def test_exit_codes_of_failed_connections(binaries, start):
    site, url = start()
    site.send(("CONFIG", "SET", "requirepass", PASSWORD))
    assert "NOAUTH" in check_as_text(binaries, url, status=3)
    check_as_text(binaries, f"127.0.0.1:{reserve_ports()}", status=3)
    assert "URL must be" in check_as_text(binaries, "https://cache", status=2)


def test_what_the_check_cannot_verify_is_a_notice(binaries, start):
    site, url = start()
    context = json.dumps({"authentication": {"principal": {"@class": "com.example.Customer", "username": "Countess"}}})
    site.add_spring_sessions("spring:session", 3, is_indexed=False, context=context)
    site.add_spring_sessions("indexed", 3, is_indexed=True, context=context)
    site.send(("RANDOMKEY",), ("OBJECT", "IDLETIME", "missing"))
    findings = {it["cause"]: it for it in check(binaries, url)["findings"]}
    assert {cause: it.get("prefix") for cause, it in findings.items()} == {
        "user_inferred": "spring:session:sessions:",
        "unsupported_commands": None,
    }
    assert findings["unsupported_commands"]["problem"].endswith("OBJECT, RANDOMKEY")


def test_an_ambiguous_user_is_reported(binaries, start):
    site, url = start()
    principal = {"@class": "com.example.Customer", "username": "Countess", "email": "lovelace@example.com"}
    context = json.dumps({"authentication": {"principal": principal}})
    site.add_spring_sessions("spring:session", 3, is_indexed=False, context=context)
    report = check(binaries, url, status=1)
    assert verdicts(report) == {"spring:session:sessions:": ("final", "ambiguous")}
    (finding,) = problems(report).values()
    assert "--principal sessionAttr:SPRING_SECURITY_CONTEXT.authentication.principal.email" in finding["command"]
    site.assert_no_secret_in(json.dumps(report))
