"""`sojourn check redis` and `sojourn doctor` on the live traffic of three nodes."""

import json

import pytest

from tests.redis_migration.shared_site import (
    USERS,
    Site,
    check,
    check_as_text,
    problems,
    run_recommended_command,
    verdicts,
)
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.redis_server import running_redis
from tests.support.resp import Client, Error

CONFIG = """
[[redis.prefix]]
starts_with = "configured:"
after_delete = "never"
principal = "user_id"
"""


@pytest.fixture
def cluster(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        yield cluster.start(CONFIG)


@pytest.fixture
def site(cluster, stack):
    return Site(stack.enter_context(cluster.nodes[0].connect()))


def url_of(node):
    return f"127.0.0.1:{node.redis_port}"


def warnings(cluster):
    findings = json.loads(run(*cluster.command, "doctor", "--json", status=None))
    return {
        it["problem"]: it["about"]
        for it in findings
        if it["cause"] == "node_warning" and "overloaded" not in it["problem"]
    }


def wait_for_warning(cluster, text, nodes="eu-1, eu-2, eu-3", traffic=lambda: None):
    """Repeats `traffic` meanwhile.

    A node samples only the writes that it runs, and may run none of one burst: the client's node runs all of them
    while it waits for a lease, and an evicted node owns no key.
    """

    def is_reported():
        traffic()
        return any(text in problem and about == nodes for problem, about in warnings(cluster).items())

    wait_until(f"doctor reports {text!r} for {nodes}", is_reported, interval=0.2)


def follow_recommendation(cluster, finding):
    """Returns when every node has the rule. The end of a warning does not show that, because a node may have had none."""

    def rules():
        found = set()
        for node in cluster.nodes:
            with node.connect() as client:
                found.add(client.text("INFO", "key_rules"))
        return found

    (before,) = rules()
    run_recommended_command(cluster, finding)
    wait_until("every node has the rule", lambda: before not in rules())


def test_a_default_site_gets_no_warning(binaries, cluster, site):
    site.add_express_sessions("sess:", 400)
    site.add_spring_sessions("spring:session", 60, is_indexed=True)
    for name in ("lock:", "cache:", "rl:"):
        site.send(*(("SET", name + site.new_id(), 1 if name == "rl:" else "x") for _ in range(400)))
    report = check(binaries, url_of(cluster.nodes[2]))
    assert (report["server"], report["findings"], report["not_examined"]) == ("sojourn", [], [])
    assert verdicts(report) == {"sess:": ("final", "readable"), "spring:session:sessions:": ("final", "indexed")}
    # This warning shows that every node has assessed the keys above.
    for node in cluster.nodes:
        with node.connect() as client:
            client("PFADD", "visitors", "x")
    wait_for_warning(cluster, "PFADD")
    assert len(warnings(cluster)) == 1


def test_the_recommended_rules_make_logouts_final_and_global(binaries, cluster, site):
    def add_sessions():
        site.add_homemade_sessions(prefix, 60, loggedIn=True)
        site.add_express_sessions("shop:sess:", 60, user_field="accountId")

    prefix = "my shop|{login}:"
    url = url_of(cluster.nodes[1])
    add_sessions()
    found = problems(check(binaries, url, status=1))
    assert set(found) == {("logout_not_final", prefix), ("user_unreadable", "shop:sess:")}
    for finding in found.values():
        wait_for_warning(cluster, finding["command"], traffic=add_sessions)
    for finding in found.values():
        follow_recommendation(cluster, finding)
    wait_until("doctor's warnings have ended", lambda: not warnings(cluster))
    key = site.add_homemade_sessions(prefix)[0]
    site.add_express_sessions("shop:sess:", user_field="accountId")
    assert verdicts(check(binaries, url)) == dict.fromkeys([prefix, "shop:sess:"], ("final", "readable"))
    value = site.client("GET", key)
    cluster.cli("principal", "logout", json.loads(value)["user_id"], "--namespace", "redis")
    wait_until("the session has ended", lambda: site.client("GET", key) is None)
    site.send(("SET", key, value))
    assert site.client("GET", key) is None


def test_doctor_and_the_check_agree_on_few_keys(binaries, cluster, site):
    site.add_homemade_sessions("session:", 3)
    site.add_homemade_sessions("token:", 30)
    site.add_spring_sessions("spring:session", 6, is_indexed=False)
    report = check(binaries, url_of(cluster.nodes[1]), status=1)
    assert [it["severity"] for it in report["findings"]] == ["problem", "notice", "notice"]
    command = report["findings"][0]["command"]
    wait_until("doctor reports only that problem", lambda: [command in it for it in warnings(cluster)] == [True])


def test_a_recommended_user_path_keeps_those_that_work(binaries, cluster, site):
    def add_sessions():
        site.add_express_sessions("sess:", 6)
        site.add_express_sessions("sess:", 6, user_field="user_id")

    add_sessions()
    url = url_of(cluster.nodes[1])
    finding = problems(check(binaries, url, status=1))["user_unreadable", "sess:"]
    wait_until("doctor reports it", lambda: warnings(cluster))
    follow_recommendation(cluster, finding)
    wait_until("doctor's warning has ended", lambda: not warnings(cluster))
    site.send(("FLUSHDB",))
    add_sessions()
    cluster.cli("principal", "logout", USERS[0], "--namespace", "redis")
    wait_until("both sessions of the user have ended", lambda: site.client("DBSIZE") == 10)


def test_reports_rejected_commands_of_other_nodes_and_missing_nodes(binaries, cluster, site):
    site.send(("SET", "flask_cache_price", "x"))
    assert isinstance(site.client("RPUSH", "queues:default", "job"), Error)
    assert isinstance(site.client("KEYS", "flask_cache_*"), Error)
    report = check(binaries, url_of(cluster.nodes[2]), status=1)
    found = problems(report)
    assert set(found) == {("unsupported_commands", None), ("key_listing", None), ("key_listing", "flask_cache_")}
    assert report["unsupported_commands"] == {"rpush": 1}
    wait_for_warning(cluster, "Laravel queue", "eu-1")
    wait_for_warning(cluster, "Flask-Caching", "eu-1")
    run_recommended_command(cluster, found["key_listing", "flask_cache_"])
    wait_until("the listing is no longer reported", lambda: len(warnings(cluster)) == 1)
    cluster.nodes[0].stop()
    (remark,) = check(binaries, url_of(cluster.nodes[2]), status=4)["not_examined"]
    assert "other nodes" in remark


def test_spring_without_an_index_is_reported_and_no_secret_is_printed(binaries, cluster, site):
    site.add_spring_sessions("indexed", 60, is_indexed=True)
    site.add_keys_named_after_users()
    wait_for_warning(
        cluster, "indexed repository", traffic=lambda: site.add_spring_sessions("spring:session", 90, is_indexed=False)
    )
    assert ['"spring:session:sessions:"' in problem for problem in warnings(cluster)] == [True]
    site.assert_no_secret_in(check_as_text(binaries, url_of(cluster.nodes[1]), status=1))
    site.assert_no_secret_in(site.client.text("INFO", "usage"))
    site.assert_no_secret_in(run(*cluster.command, "doctor", status=1))


def test_subscribers_see_no_usage_and_the_sample_is_bounded(binaries, cluster, site, stack):
    subscriber = stack.enter_context(cluster.nodes[1].connect())
    subscriber("PSUBSCRIBE", "*")
    site.send(*(("SET", f"page:{number}", "x" * 100_000) for number in range(1_000)))
    report = check(binaries, url_of(cluster.nodes[0]))
    assert 0 < report["examined"] < 1_000
    site.send(("PUBLISH", "end", "x"))
    assert subscriber.read()[2] == b"end"


def test_the_rules_of_the_target_apply_to_redis(binaries, cluster, stack):
    port = stack.enter_context(running_redis()).port
    site = Site(stack.enter_context(Client(port)))
    url = f"127.0.0.1:{port}"
    site.add_homemade_sessions("configured:")
    site.add_homemade_sessions("login:")
    follow_recommendation(cluster, problems(check(binaries, url, status=1))["logout_not_final", "login:"])
    selected = json.loads(run(*cluster.command, "check", "redis", url, "--json", status=1))
    assert set(problems(selected)) == {("logout_not_final", "*:")}
    report = check(binaries, url, "--to", url_of(cluster.nodes[0]))
    assert verdicts(report) == dict.fromkeys(["configured:", "login:"], ("final", "readable"))
    assert "not a Sojourn node" in check(binaries, url, "--to", url, status=1)["not_examined"][0]


def test_five_nodes_report_and_publish_while_another_region_is_down(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=5, us=1)).start()
    cluster.node_in("us").kill()
    first, *others = (stack.enter_context(node.connect()) for node in cluster.nodes[:5])
    Site(first).add_homemade_sessions("login:", 60, loggedIn=True)
    for client in others:
        assert client("RPUSH", "queues:default", "job").text.startswith("UNSUPPORTED")
        client("SUBSCRIBE", "news")
    assert first.pipeline([["PUBSUB", "NUMSUB", "news"], ["PUBLISH", "news", "a"]]) == [[b"news", 4], 4]
    assert [client.read()[2] for client in others] == [b"a"] * 4
    assert len(first("SENTINEL", "SENTINELS", "mymaster")) == 4
    report = check(binaries, url_of(cluster.nodes[0]), status=1)
    assert set(problems(report)) == {("unsupported_commands", None), ("logout_not_final", "login:")}
    assert report["unsupported_commands"] == {"rpush": 4}
    assert ["other nodes (1)" in it for it in report["not_examined"]] == [True]
    wait_for_warning(cluster, "RPUSH", "eu-2, eu-3, eu-4, eu-5")
