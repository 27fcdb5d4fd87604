"""Runs the blocks of docs/deploy/docker.md as written, with the released images on a real Docker engine."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.engines.forwarding import SandboxWebhook
from tests.engines.http_port import PROVIDER_ADDRESS, HttpPort, listeners
from tests.support import ROOT, pages, tools
from tests.support.node_package import install_package
from tests.support.polling import wait_until
from tests.support.terminal import Terminal

HERE = Path(__file__).resolve().parent
LOCAL_FILES = shutil.ignore_patterns("operator", ".env", "logouts")
WEBHOOK_ADDRESS = "10.79.0.3"
TIMEOUT_S = 120
REGION_PORTS = (6381, 6382, 6383)
HTTP_PORTS = (7301, 7302, 7303)
SYSTEM_ROOTS = "/etc/ssl/certs/ca-certificates.crt"
SESSION = "sess:0123456789abcdef0123456789abcdef"
ANONYMOUS_REDIS = "env -u REDISCLI_AUTH redis-cli"
NOAUTH = "NOAUTH Authentication required."
READY_NODES = "sojourn status | grep -cE '^[a-z]{2}-[0-9] .* ready'"
RUN_REMAPPED = (
    "docker run --detach --name remapped --read-only --cap-drop ALL --volume sojourn-dev:/var/lib/sojourn"
    " --publish 127.0.0.1:16379:6379 --publish 127.0.0.1:17001:7001 --publish 127.0.0.1:17081:7081"
    " --publish 127.0.0.1:17301:7301"
)

pytestmark = pytest.mark.scenario


def block(heading, number=1):
    return pages.blocks("docs/deploy/docker.md", "sh( played)?", heading)[number - 1]


class DockerHost(Terminal):
    def wait_for_output(self, command, expected):
        def matches():
            assert self.run(command) == expected
            return True

        wait_until(f"`{command}` prints {expected}", matches, timeout=TIMEOUT_S, interval=0.3, ignore=(AssertionError,))

    def wait_until_healthy(self, container):
        self.wait_for_output("docker inspect --format '{{.State.Health.Status}}' " + container, "healthy")

    def exit_code(self, container):
        return int(self.run("docker inspect --format '{{.State.ExitCode}}' " + container))

    def path(self, name):
        return Path(self.run("pwd"), name)

    def listeners(self, *containers):
        """The listening addresses of the host, and of each container."""
        enter = ["nsenter --net --target $(docker inspect --format '{{.State.Pid}}' " + f"{it})" for it in containers]
        return [listeners(self.play(f"{prefix} ss -Hltn")) for prefix in ["", *enter]]

    def check_log_hides_password(self, command, password=None):
        log = self.run(command)
        assert log
        assert (password or self.run("printenv REDISCLI_AUTH")) not in log


@pytest.fixture(scope="module")
def host(sandbox, release, has_failed):
    tools.apt("busybox-static", "curl", "haproxy", "iptables", "openssl", "prometheus", "redis-tools")
    tools.conda("docker-compose=5.5.1", "runc=1.4.1")
    installed = tools.from_script(HERE / "install")
    for name in ("bin", "sbin"):
        tools.add_to_path(installed / "engine/usr" / name)
    print(sandbox.run(HERE / "start-engine", installed))
    work = sandbox.home / "work"
    shutil.copytree(ROOT / "deploy", work / "deploy", ignore=LOCAL_FILES)
    with DockerHost(release, *sandbox.command) as host:
        host.play(pages.blocks("docs/start/install.md", "sh", "Container image")[0])
        host.play(f"cd {shlex.quote(str(work))}; export COMPOSE_PROGRESS=quiet")
        yield host
    if has_failed():
        print(
            sandbox.shell("docker ps --all; docker ps --all --format '{{.Names}}' | xargs -rtn1 docker logs --tail 5")
        )


@pytest.fixture
def http_port(host, sandbox):
    def at(port, credentials="operator"):
        files = host.path(credentials)
        return HttpPort(sandbox, f"localhost:{port}", files / "ca.pem", files / "api-key")

    return at


def test_development_node(host):
    host.play(block("Run a development node"))
    host.wait_until_healthy("sojourn-dev")
    assert "ada" in host.play(block("Run a development node", 2))
    assert host.run(f"{ANONYMOUS_REDIS} GET user") == NOAUTH
    host.check_log_hides_password("docker logs sojourn-dev")
    host.run("curl --fail --silent http://localhost:7081/")
    assert "eu-1" in host.play(block("Use the CLI and gRPC"))
    host.play(block("Use the CLI and gRPC", 2))
    assert host.run(READY_NODES) == "1"


def test_development_node_serves_curl_and_the_node_package(host, http_port, tmp_path):
    port = http_port(7301, ".")
    port.check_session(host.play(block("Use the HTTP port")))
    script = install_package(tmp_path) / "first.mjs"
    script.write_text(pages.blocks("docs/guides/node.md", "js played", "First session")[0])
    assert host.run(f"{block('Use the HTTP port', 2)}node {script}") == "ada { theme: 'dark' }"
    host.check_log_hides_password("docker logs sojourn-dev", port.key)


def test_image_has_the_public_cas(host):
    host.run(f"docker cp sojourn-dev:{SYSTEM_ROOTS} roots.pem")
    assert "ISRG Root X1" in host.run("openssl storeutl -noout -text -certs roots.pem")


def test_node_stops_cleanly_and_a_new_container_on_other_ports_has_its_data(host):
    session_id = host.play("sojourn session create --attr user=ada")
    host.run("docker stop sojourn-dev")
    assert host.exit_code("sojourn-dev") == 0
    host.run(f"docker rm sojourn-dev && {RUN_REMAPPED} sojourn:dev")
    host.wait_until_healthy("remapped")
    assert host.run("redis-cli -p 16379 GET user") == "ada"
    host.run("curl --fail --silent http://localhost:17081/")
    cli = "sojourn --endpoints localhost:17001 --ca tls/ca.pem --cert tls/client.pem --key tls/client.key"
    assert "ada" in host.run(f"{cli} --proxied session get -- {session_id}")
    assert "127.0.0.1:7001" in host.run(f"{cli} session get -- {session_id}", succeeds=False)
    host.run("docker rm --force remapped")


def test_password_can_come_from_the_environment(host):
    too_short = "docker run --rm --env SOJOURN_REDIS_PASSWORD=short sojourn:dev"
    assert "at least 12 characters" in host.run(too_short, succeeds=False)
    chosen = shlex.quote(r'a "chosen" pass\word')
    host.run(f"{RUN_REMAPPED} --env SOJOURN_REDIS_PASSWORD={chosen} sojourn:dev")
    host.wait_until_healthy("remapped")
    assert host.run(f"REDISCLI_AUTH={chosen} redis-cli -p 16379 GET user") == "ada"
    assert "WRONGPASS" in host.run(f'{ANONYMOUS_REDIS} -e -p 16379 AUTH "$REDISCLI_AUTH"', succeeds=False)
    host.check_log_hides_password("docker logs remapped", "chosen")
    host.run("docker rm --force remapped")


def test_development_node_serves_a_gateway_and_a_provider_with_a_public_ca(host, http_port, provider):
    host.path("extra.toml").write_text(provider.settings("docker.md"))
    mounts = f'--volume "$PWD/extra.toml:/extra.toml" --volume {provider.ca_file}:{SYSTEM_ROOTS}'
    host.run(f"{RUN_REMAPPED} {mounts} sojourn:dev --extra-config /extra.toml")
    host.wait_until_healthy("remapped")
    http_port(17301, ".").check_gateway_and_logout(provider)


def test_development_key_stays_revoked(host, http_port):
    port = http_port(17301, ".")
    host.run(f"docker exec remapped sojourn api-key revoke {port.key_id}")
    host.run("docker restart remapped")
    host.wait_until_healthy("remapped")
    assert port.call("Create")[0] == 401
    host.run("docker rm --force remapped")


def test_production_container_needs_its_configuration(host):
    # Not even a development node's volume enables development mode.
    output = host.run("docker run --rm --volume sojourn-dev:/var/lib/sojourn sojourn", succeeds=False)
    assert "/etc/sojourn/sojournd.toml" in output
    host.play(block("Run a production node"))
    host.run("chown -R 65532:65532 prod/nodes/eu-1")
    output = host.play('docker run --rm --network none --volume "$PWD/prod/nodes/eu-1:/etc/sojourn:ro" sojourn --check')
    assert "/etc/sojourn/sojournd.toml is valid" in output


def test_production_node_serves_redis_and_http_clients_over_tls(host, http_port, provider):
    host.path("extra.toml").write_text(provider.settings("systemd.md", "/etc/sojourn/sso-ca.pem"))
    # The sandbox is a single host that shares /etc with the real one, so use one node and another directory.
    host.run("sojourn prepare single eu/eu-1=localhost --http --extra-config extra.toml")
    shutil.copy(provider.ca_file, host.path("single/nodes/eu-1"))
    host.run("chown -R 65532:65532 single/nodes/eu-1")
    host.play(block("Run a production node", 2).replace("--volume /etc/sojourn:", '--volume "$PWD"/single/nodes/eu-1:'))
    host.wait_until_healthy("sojourn")
    files = "single/clients/application"
    redis = f"REDISCLI_AUTH=$(<{files}/redis-password) redis-cli --tls --cacert {files}/ca.pem"
    assert host.run(f"{redis} SET user ada") == "OK"
    port = http_port(7301, files)
    port.check_session(port.call("Create")[1])
    port.check_gateway_and_logout(provider)
    host.check_log_hides_password("docker logs sojourn", port.key)
    host.run("docker rm --force sojourn")


def test_compose_serves_redis_clients_only_on_loopback_and_with_a_password(host):
    host.play(block("Run three regions with Docker Compose"))
    host.play(block("Connect Redis clients"))
    for port in REGION_PORTS:
        host.wait_for_output(f"redis-cli -p {port} PING", "PONG")
        assert host.run(f"{ANONYMOUS_REDIS} -p {port} GET user") == NOAUTH
    published = host.listeners()[0] - {f"{PROVIDER_ADDRESS}:443"}
    assert {address.rpartition(":")[0] for address in published} == {"127.0.0.1"}


def test_cli_on_the_host_reaches_every_node(host):
    host.play(block("Connect the CLI and gRPC clients"))
    host.wait_for_output(READY_NODES, "9")
    wait_until(
        "the doctor finds no problem",
        lambda: host.run("sojourn doctor"),
        timeout=TIMEOUT_S,
        interval=0.3,
        ignore=(AssertionError,),
    )
    assert "ada" in host.play(block("Connect the CLI and gRPC clients", 2))
    assert "ap-3" in host.play(block("Connect the CLI and gRPC clients", 3))


@pytest.mark.parametrize("name", ["-verify_hostname localhost", "-verify_ip 127.0.0.1"])
def test_grpc_clients_verify_the_host_name_and_reach_eu(host, name):
    files = "-CAfile operator/ca.pem -cert operator/node.pem -key operator/node.key"
    output = host.run(f"openssl s_client -connect localhost:7000 -alpn h2 {files} -verify_return_error {name}")
    assert re.search("subject=CN ?= ?eu-", output)


def test_write_crosses_regions_and_logout_is_final(host):
    assert "ada" in host.play(block("Connect Redis clients", 2))
    assert host.run(f"redis-cli -p 6381 SET {SESSION} ada EX 3600") == "OK"
    host.wait_for_output(f"redis-cli -p 6383 GET {SESSION}", "ada")
    assert host.run(f"redis-cli -p 6383 DEL {SESSION}") == "1"
    for port in REGION_PORTS:
        host.wait_for_output(f"redis-cli -p {port} EXISTS {SESSION}", "0")
        assert host.run(f"redis-cli -p {port} SET {SESSION} stale EX 3600") == "OK"
        assert host.run(f"redis-cli -p {port} EXISTS {SESSION}") == "0"


def test_first_api_key_works_in_every_region(host, http_port):
    created = host.play(block("Connect HTTP clients"))
    for port, region in zip(HTTP_PORTS, ("eu", "us", "ap"), strict=True):
        http_port(port).check_session(created)
        assert re.search(f"subject=CN ?= ?{region}-", host.run(f"openssl s_client -connect localhost:{port}"))
    host.check_log_hides_password("docker compose logs", http_port(7301).key)


def test_compose_serves_a_gateway_and_a_provider(host, http_port, provider):
    shutil.copy(provider.ca_file, host.path("http"))
    with host.path("http/settings.toml").open("a") as settings:
        settings.write(provider.settings("docker.md", "/etc/sojourn/http/sso-ca.pem"))
    host.play(block("Add gateways and OIDC providers"))
    host.wait_for_output(READY_NODES, "9")
    for port in HTTP_PORTS:
        http_port(port).check_gateway_and_logout(provider)


def test_stopped_node_fails_over(host, http_port):
    host.play(block("Stop a node"))
    assert host.exit_code("eu-2.example") == 0
    # More connections than nodes, so that HAProxy would choose the stopped node if it still could.
    for attempt in range(1, 7):
        assert host.run(f"redis-cli -p 6381 SET failover {attempt}") == "OK"
        assert http_port(7301).call("Create")[0] == 200
    host.wait_for_output("redis-cli -p 6382 GET failover", "6")
    host.wait_for_output(READY_NODES, "8")
    host.play(block("Stop a node", 2))
    host.wait_for_output(READY_NODES, "9")


def test_each_port_leads_to_its_own_region_during_a_network_partition(host):
    host.play(block("Simulate a network partition"))
    host.wait_for_output("redis-cli -p 6381 SET failover partitioned", "OK")
    assert host.run("redis-cli -p 6382 GET failover") == "6"
    host.play(block("Simulate a network partition", 2))
    host.wait_for_output("redis-cli -p 6382 GET failover", "partitioned")
    host.check_log_hides_password("docker compose logs")


def test_data_credentials_and_revocations_outlive_the_containers(host, http_port):
    api_key = "docker compose run --rm sojourn api-key --file /run/http/api-keys.toml"
    host.run(f"{api_key} revoke {http_port(7301).key_id}")
    http_port(7303).wait_for_status(401)
    host.run("docker compose down && docker compose up --detach")
    host.wait_for_output("redis-cli -p 6383 GET failover", "partitioned")
    host.wait_for_output(READY_NODES, "9")
    assert host.run(f"redis-cli -p 6383 EXISTS {SESSION}") == "0"
    for port in HTTP_PORTS:
        http_port(port).wait_for_status(401)
    assert "application" not in host.run(f"{api_key} list")
    assert "could not resolve" not in host.run("docker compose logs haproxy"), "HAProxy started before the nodes"
    host.run("docker compose down --volumes --timeout 0")


def test_forwarder_delivers_logouts_and_resumes(host, sandbox, stack, tmp_path):
    """Starts and removes a separate cluster."""
    sandbox.shell(f"ip address add {WEBHOOK_ADDRESS}/32 dev lo")
    webhook = stack.enter_context(SandboxWebhook(sandbox, tmp_path, WEBHOOK_ADDRESS))
    host.play("cd ~/work/deploy/compose; mv ~/secret .")
    host.path("forwarders.yaml").write_text(webhook.block("compose-forwarders"))
    # The other regions need only their seeds.
    up = "docker compose up --detach --wait logouts prometheus us-1 ap-1"
    host.play(webhook.block("compose-forwarder").replace("docker compose up --detach --wait", up))
    query = """curl -sS localhost:9090/api/v1/query --data-urlencode 'query=up{job="sojourn-forward"} == 1'"""
    host.wait_for_output(f"{query} | grep -o logouts.example", "logouts.example")
    webhook.check_forwarder(
        lambda command: host.run(f"docker compose run --rm sojourn {command}"),
        stop=lambda: host.run("docker compose rm --stop --force logouts"),
        start=lambda: host.run(up),
    )
    create = "docker compose exec logouts sojourn session create --namespace shop --region eu --json"
    assert "NOT_GRANTED" in host.run(create, succeeds=False)
    host.check_log_hides_password("docker compose logs", webhook.secret)
    host.run("docker compose down --volumes --timeout 0")


def test_upgrade_opens_no_port_until_the_operator_asks(host, http_port, previous_checkout, build_release, version):
    old = previous_checkout
    build_release("--binaries", old / "bin", "--fast", old / "release", source=old)
    host.run(f"docker tag sojourn:{version} current && docker tag sojourn:dev current:dev")
    host.play(f"docker load --input {old}/release/*-images.tar.gz; cd {old}/deploy/compose")
    assert len(set(host.play("docker inspect --format '{{.Id}}' current sojourn").split())) == 2

    def development_ports(image):
        host.run(f"docker run --detach --name upgraded --publish-all --volume upgraded:/var/lib/sojourn {image}")
        host.wait_until_healthy("upgraded")
        ports = (set(re.findall(r"\d+/tcp", host.run("docker port upgraded"))), host.listeners("upgraded")[1])
        host.run("docker stop upgraded && docker rm upgraded")
        return ports

    assert development_ports("sojourn:dev") == development_ports("current:dev")

    containers = ("eu-1.example", "ap-3.example", "sojourn-haproxy-1")
    host.run("docker compose up --detach --wait")
    host.play(block("Connect Redis clients"))
    host.wait_for_output("redis-cli -p 6381 SET before upgrade", "OK")
    host.wait_for_output("redis-cli -p 6383 GET before", "upgrade")
    before = host.listeners(*containers)
    shutil.copytree(ROOT / "deploy/compose", old / "deploy/compose", ignore=LOCAL_FILES, dirs_exist_ok=True)
    host.run("docker tag current sojourn && docker compose up --detach --wait --force-recreate")
    host.wait_for_output("redis-cli -p 6382 GET before", "upgrade")
    assert host.listeners(*containers) == before

    host.play(f"cd {old}\n" + block("Run three regions with Docker Compose") + block("Connect Redis clients"))
    http_port(7302).wait_for_status(200)
    opened = [after - known for after, known in zip(host.listeners(*containers), before, strict=True)]
    assert opened[:2] == [{f"127.0.0.1:{port}" for port in HTTP_PORTS}, {"0.0.0.0:7301"}]
    assert host.run("redis-cli -p 6382 GET before") == "upgrade"


def test_first_key_stays_revoked_although_the_file_lists_it(host, http_port, previous_checkout):
    """Continues with the upgraded cluster."""
    host.wait_for_output(f"docker compose run --rm {READY_NODES}", "9")
    host.run(f"docker compose run --rm sojourn api-key revoke {http_port(7301).key_id}")
    for port in HTTP_PORTS:
        http_port(port).wait_for_status(401)
    host.run("docker compose up --detach --wait --force-recreate")
    for port in HTTP_PORTS:
        http_port(port).wait_for_status(401)
    host.run("docker compose down --volumes --timeout 0")
