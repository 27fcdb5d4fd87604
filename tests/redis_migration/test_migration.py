"""Migrates sessions from Redis and back under load, as docs/guides/migrate-from-redis.md describes."""

import itertools
import json
from pathlib import Path

import pytest

from tests.redis_migration.migration import Migration
from tests.redis_migration.servers import CONFIG, PASSWORD, Servers
from tests.redis_migration.shared_site import Site, check, problems, verdicts
from tests.redis_migration.store import Store
from tests.redis_migration.users import Cohort
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run_combined
from tests.support.pseudo_terminal import PseudoTerminal
from tests.support.resp import Client

# The permissions that the guide lists.
IMPORT_ACL = (
    "+info +select +scan +type +pttl +strlen +get +hlen +hgetall +scard +smembers +zcard +zrange +cluster|nodes +asking"
)
EXPORT_ACL = "~sojourn:receipt:* +eval +set +del +hset +hdel +sadd +srem +zadd +zrem +incr +expire +pexpire +persist"


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    (directory / "password").touch(mode=0o600)
    (directory / "password").write_text(PASSWORD)
    with Cluster(binaries, directory, eu=2, us=1) as cluster:
        yield cluster.start(CONFIG.format(directory=directory))


@pytest.fixture
def servers(cluster, stack):
    return Servers(cluster, stack)


def switch_cohorts(migration, cohorts, new_store, disturb):
    """Follows the guide's cutover for each cohort. The other cohort keeps using its store."""
    for cohort in cohorts:
        migration.kill_while_writing()
        for each in cohorts:
            each.advance(20)
        migration.start()
        migration.wait_for_passes(1)
        disturb()
        migration.wait_for_passes(1)
        with cohort.gate:
            cohort.log_in()
            migration.stop()
            migration.once()
            cohort.store = new_store()
            cohort.audit(cohort.store)
        cohort.advance(40)
    migration.kill_while_writing()
    migration.once()
    for cohort in cohorts:
        with cohort.gate:
            cohort.audit(cohort.store)


def round_trip(servers, migration, new_redis_client, disturb):
    cohorts = [Cohort(migration.prefix, new_redis_client()) for _ in range(2)]
    try:
        for cohort in cohorts:
            for _ in range(150):
                cohort.log_in()
            cohort.thread.start()
        switch_cohorts(migration, cohorts, servers.sojourn, disturb)
        # A run without the state must not undo what the users did in Sojourn.
        forgetful = Migration(servers, migration.prefix, *migration.redis_flags[1:])
        forgetful.state = migration.state.with_suffix(".lost")
        forgetful.once()
        for cohort in cohorts:
            with cohort.gate:
                cohort.audit(cohort.store)
        migration.direction = "export"
        switch_cohorts(migration, cohorts, new_redis_client, disturb)
    finally:
        for cohort in cohorts:
            cohort.stopped.set()
    print(f"{sum(cohort.requests for cohort in cohorts):,} requests")


def test_round_trip_with_tls_and_an_acl_user(servers):
    redis = servers.start_redis(f"user mover on >{PASSWORD} ~app:tls:* {IMPORT_ACL} {EXPORT_ACL}", tls=True)
    files = servers.cluster.certificates
    flags = ["--{}-ca", files / "ca.pem", "--{}-cert", files / "client.pem", "--{}-key", files / "client.key"]
    flags += ["--{}-password-file", servers.password_file]
    migration = Migration(servers, "app:tls:", f"rediss://mover@127.0.0.1:{redis.port}", *flags)

    def break_connection():
        assert redis("CLIENT", "KILL", "USER", "mover") > 0, "the migration has no connection"

    round_trip(servers, migration, lambda: Store(redis.port, redis.tls), break_connection)


def test_round_trip_with_a_resharding_redis_cluster(servers):
    masters = servers.start_redis_cluster()
    migration = Migration(servers, "app:cluster:", f"127.0.0.1:{masters[0].port}")
    ids = [master("CLUSTER", "MYID") for master in masters]
    keys = (f"app:cluster:moved{number}" for number in itertools.count())

    def reshard():
        """Moves a key to the last master, and leaves its slot half migrated for a whole pass."""
        key = next(keys)
        slot = masters[0]("CLUSTER", "KEYSLOT", key)
        owner = slot // 8192
        masters[0]("SET", key, "moved")
        migration.wait_for_passes(2)
        masters[2]("CLUSTER", "SETSLOT", slot, "IMPORTING", ids[owner])
        masters[owner]("CLUSTER", "SETSLOT", slot, "MIGRATING", ids[2])
        moving = masters[owner]("CLUSTER", "GETKEYSINSLOT", slot, 100)
        masters[owner]("MIGRATE", "127.0.0.1", masters[2].port, "", 0, 60_000, "KEYS", *moving)
        if migration.direction == "import":
            migration.wait_for_passes(2)
            assert servers.sojourn()("GET", key) == "moved", "a key that is moving"
        for index in (2, owner, 1 - owner):
            masters[index]("CLUSTER", "SETSLOT", slot, "NODE", ids[2])

    round_trip(servers, migration, lambda: Store(masters[0].port), reshard)


def test_sentinel_failover(servers):
    master = servers.start_redis()
    replica = servers.start_redis(f"replicaof 127.0.0.1 {master.port}")
    for name in ("stays", "leaves", "idle"):
        master("SET", f"app:sentinel:{name}", "before")
    wait_until("the replica has the keys", lambda: replica("DBSIZE") == 3)
    settings = (f"sentinel monitor main 127.0.0.1 {master.port} 1", "sentinel down-after-milliseconds main 2000")
    sentinel = servers.start_redis(*settings, "sentinel failover-timeout main 5000", sentinel=True)
    migration = Migration(servers, "app:sentinel:", f"127.0.0.1:{sentinel.port}", "--sentinel-master", "main")
    migration.start()
    migration.wait_for_passes(1)
    wait_until("Sentinel is ready", lambda: any("ok" in fields for fields in sentinel("SENTINEL", "REPLICAS", "main")))
    master.process.kill()
    promoted = ["127.0.0.1", str(replica.port)]
    wait_until("the replica is promoted", lambda: sentinel("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main") == promoted)
    # The promotion closed all connections.
    replica = Store(replica.port)
    replica("SET", "app:sentinel:stays", "after")
    replica("DEL", "app:sentinel:leaves")
    sojourn = servers.sojourn()
    keys = [f"app:sentinel:{name}" for name in ("stays", "leaves", "idle")]
    migration.wait_for(lambda: sojourn("MGET", *keys) == ["after", None, "before"], "the new master is followed")
    migration.stop()


def test_sorted_sets_and_large_expiration_sets(servers):
    redis = servers.start_redis()
    sojourn = servers.sojourn()
    migration = Migration(servers, "app:sorted:", f"127.0.0.1:{redis.port}")
    sizes = {"app:sorted:small": 3, "app:sorted:large": 1_000}
    minute = "app:sorted:expirations:4102444800000"

    def migrate_and_compare():
        migration.once()
        migration.once("--verify")
        for key in sizes:
            assert sojourn("ZRANGE", key, 0, -1, "WITHSCORES") == redis("ZRANGE", key, 0, -1, "WITHSCORES")
            assert sojourn("TTL", key) > 0
        assert sorted(sojourn("SMEMBERS", minute)) == sorted(redis("SMEMBERS", minute))

    for key, size in sizes.items():
        redis("ZADD", key, "-inf", "first", *(part for number in range(size) for part in (f"{number}.1", number)))
        redis("EXPIRE", key, 6_000)
    redis("SADD", minute, *range(17_000))
    migrate_and_compare()
    for number, (direction, source) in enumerate((("import", redis), ("export", sojourn))):
        migration.direction = direction
        for key in sizes:
            source("ZREM", key, number)
            source("ZADD", key, number, "first", 7, direction)
        source("SREM", minute, number)
        migrate_and_compare()


def test_types_and_ttls(servers):
    redis = servers.start_redis()
    sojourn = servers.sojourn()
    for store in (redis, sojourn):
        store("SELECT", 5)
    migration = Migration(servers, "app:types:", f"127.0.0.1:{redis.port}/5")
    migration.once("--database", "4", code=2)
    redis("HSET", "app:types:hash", "user", "ada", "cart", 1)
    redis("SADD", "app:types:set", "a", "b")
    for name in ("sliding", "contested"):
        redis("SET", f"app:types:{name}", "x", "EX", 600)
    migration.once("--verify", code=1)
    assert json.loads(migration.once())["copied"] == 4, "copied keys"
    redis("HDEL", "app:types:hash", "user")
    redis("SREM", "app:types:set", "a")
    redis("EXPIRE", "app:types:sliding", 6_000)
    sojourn("SET", "app:types:contested", "changed")
    redis("DEL", "app:types:contested")
    migration.once()
    migration.once("--verify")
    assert sojourn("HGETALL", "app:types:hash") == ["cart", "1"], "a hash that lost a field"
    assert sojourn("SMEMBERS", "app:types:set") == ["b"], "a set that lost a member"
    assert sojourn("TTL", "app:types:sliding") > 600, "the TTL was not extended"
    assert sojourn("GET", "app:types:contested") is None, "a changed session that was logged out in Redis"
    sojourn("HSET", "app:types:hash", "theme", "dark")
    sojourn("HDEL", "app:types:hash", "cart")
    sojourn("SADD", "app:types:set", "c")
    migration.direction = "export"
    migration.once()
    assert redis("HGETALL", "app:types:hash") == ["theme", "dark"], "an exported hash"
    assert sorted(redis("SMEMBERS", "app:types:set")) == ["b", "c"], "an exported set"
    assert redis("KEYS", "sojourn:*") == [], "leftover receipts"
    migration.state.unlink()
    assert "--overwrite" in migration.once(code=1), "an export without state must be rejected"
    sojourn("DEL", "app:types:hash")
    sojourn("SET", "app:types:sliding", "newer")
    with PseudoTerminal(*migration.arguments("--overwrite")) as terminal:
        assert terminal.asks(), terminal.screen
        assert "add 0, replace 1 and delete 1 keys" in terminal.screen
        assert "Apply this to Redis at 127.0.0.1" in terminal.screen
        assert terminal.finish("\x03") == 1, "Ctrl-C"
    assert '"count": 2' in migration.once("--overwrite", "--dry-run")
    assert redis("EXISTS", "app:types:hash") == 1 and not migration.state.exists(), "a preview has changed something"
    migration.once("--overwrite")
    assert redis("EXISTS", "app:types:hash") == 0, "a logged-out session after an export without state"
    assert redis("GET", "app:types:sliding") == "newer", "a changed session after an export without state"


def test_skipped_keys_and_guards(servers):
    redis = servers.start_redis()
    sojourn = servers.sojourn()
    migration = Migration(servers, "unlisted:", f"127.0.0.1:{redis.port}")
    keys = [f"unlisted:{number}" for number in range(20)]
    for key in keys:
        redis("SET", key, "x")
    redis("SETRANGE", "unlisted:secret-large", 2 << 20, "x")
    redis("RPUSH", "unlisted:secret-list", "x")
    assert "secret" not in migration.once(code=1), "a key name was printed"
    assert sojourn("EXISTS", *keys) == 20, "keys copied despite the skipped ones"
    report = Path(f"{migration.state}.report")
    reasons = {line["key"]: line["reason"] for line in map(json.loads, report.read_text().splitlines())}
    assert reasons == {"unlisted:secret-large": "too_large", "unlisted:secret-list": "unsupported_type"}, "the report"
    assert [path.stat().st_mode & 0o777 for path in (report, migration.state)] == [0o600, 0o600], "file modes"
    with migration.state.open("a") as state:
        state.write("a torn li")
    redis("DEL", keys[0])
    with PseudoTerminal(*migration.arguments("--mass-deletion", "apply")) as terminal:
        assert terminal.asks() and "up to 1 may end" in terminal.screen, terminal.screen
        redis("FLUSHALL")
        assert terminal.finish("y\n") == 1 and "than the plan showed" in terminal.screen, terminal.screen
    assert "--mass-deletion" in migration.once(code=1), "a flush must stop the import"
    migration.once("--overwrite", code=1)
    assert sojourn("EXISTS", *keys) == 20, "keys after a flush of Redis"
    for answer, status, remaining in (("n\n", 1, 20), ("y\n", 0, 0)):
        with PseudoTerminal(*migration.arguments("--mass-deletion", "apply")) as terminal:
            assert terminal.asks() and "up to 20 may end" in terminal.screen, terminal.screen
            assert (terminal.finish(answer), sojourn("EXISTS", *keys)) == (status, remaining)
    migration.start()
    migration.wait_for_passes(1)
    assert "another migration" in migration.once(code=1), "the state file must be locked"
    migration.stop()
    migration.direction = "export"
    assert "listed = true" in migration.once(code=1), "an unlisted prefix must be rejected"
    migration.prefix = "app:other:"
    assert "another prefix" in migration.once(code=1), "the state file must be bound to its prefix"


def test_the_first_import_checks_redis_with_the_rules_of_the_target(servers, stack):
    redis = servers.start_redis()
    site = Site(stack.enter_context(Client(redis.port)))
    site.add_homemade_sessions("checked:")
    site.add_homemade_sessions("ruled:")
    site.send(("RPUSH", "rq:queue:default", "job"))
    servers.cluster.cli(
        "redis-rule", "set", "ruled:", "--after-delete", "never", "--principal", "user_id", "--wait", "all"
    )
    migration = Migration(servers, "checked:", f"127.0.0.1:{redis.port}")
    first = json.loads(migration.once())
    assert first["copied"] == 12
    assert verdicts(first["check"]) == {"checked:": ("not_final", "unreadable"), "ruled:": ("final", "readable")}
    assert "check" not in json.loads(migration.once()), "a cutover must not wait for a check"
    migration.state.unlink()
    text = run_combined(*(word for word in migration.arguments() if word != "--json"))
    assert "RQ (must stay in Redis)" in text
    assert 'start with "checked:" look like sessions' in text
    site.assert_no_secret_in(text)


def test_check_covers_a_redis_cluster(servers):
    masters = servers.start_redis_cluster()
    for number in range(40):
        masters[0]("SET", f"page:{number}", "x")
    report = check(servers.cluster.binaries, f"127.0.0.1:{masters[2].port}", status=1)
    assert (report["examined"], list(problems(report)), report["not_examined"]) == (40, [("cluster_mode", None)], [])


def test_check_follows_a_sentinel_and_uses_tls(servers):
    binaries = servers.cluster.binaries
    master = servers.start_redis()
    master("SET", "page:1", "x")
    sentinel = servers.start_redis(f"sentinel monitor main 127.0.0.1 {master.port} 1", sentinel=True)
    assert check(binaries, f"127.0.0.1:{sentinel.port}", "--sentinel-master", "main")["examined"] == 1
    ca = servers.cluster.certificates / "ca.pem"
    url = f"rediss://127.0.0.1:{servers.cluster.nodes[0].redis_port}"
    report = check(binaries, url, "--from-ca", ca, "--from-password-file", servers.password_file, status=None)
    assert (report["server"], report["is_incomplete"]) == ("sojourn", False), "both regions must respond"
