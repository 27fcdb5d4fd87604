"""An Apache Kafka broker, and Kafka's own tools."""

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple, Self

from tests.support import tools
from tests.support.certificates import create_server_certificate
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.processes import run, running

VERSION = "4.2.1"
JVM_FLAGS = ["-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dfile.encoding=UTF-8"]
START_TIMEOUT_S = 240
USER = "forwarder"
PASSWORD = "kafka-password-marker"
POM = """
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>test</groupId><artifactId>kafka</artifactId><version>1</version>
  <dependencies>{}</dependencies>
</project>
"""
DEPENDENCY = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"
CONFIG = """
process.roles=broker,controller
node.id=1
log.dirs={kafka.directory}/data
listeners=PLAINTEXT://127.0.0.1:{kafka.port},SASL_SSL://127.0.0.1:{kafka.tls_port},CONTROLLER://127.0.0.1:{controller}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller}
ssl.keystore.type=PEM
ssl.keystore.location={pem_file}
sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN
listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config={security}.scram.ScramLoginModule required;
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={security}.scram.ScramLoginModule required;
listener.name.sasl_ssl.plain.sasl.jaas.config={security}.plain.PlainLoginModule required user_{user}="{password}";
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
super.users=User:ANONYMOUS
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
log.cleaner.dedupe.buffer.size=2097152
"""


def class_path() -> str:
    artifacts = [("org.apache.kafka", name, VERSION) for name in ("kafka_2.13", "kafka-tools")]
    artifacts.append(("org.slf4j", "slf4j-simple", "1.7.36"))
    pom = POM.format("".join(DEPENDENCY.format(*artifact) for artifact in artifacts))

    def install(directory: Path) -> None:
        (directory / "pom.xml").write_text(pom)
        goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"
        run("mvn", "--batch-mode", goal, "-DoutputDirectory=.", cwd=directory, timeout=tools.INSTALL_TIMEOUT_S)

    tools.java()
    return f"{tools.cached('kafka', pom, install)}/*"


class Record(NamedTuple):
    partition: int
    headers: str
    key: str
    value: str


class Kafka(ExitStack):
    """A broker with a plaintext port, and a port with TLS and SASL. `start` runs it until the context exits."""

    process: subprocess.Popen[str]

    def __init__(self, directory: Path) -> None:
        super().__init__()
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self.java = ["java", *JVM_FLAGS, "-cp", class_path()]
        self.log = directory / "log"
        self.port = reserve_ports()
        self.tls_port = reserve_ports()
        self.ca_file, pem_file = create_server_certificate(directory)
        self.password_file = directory / "password"
        self.password_file.write_text(f"{PASSWORD}\n")
        self.config = directory / "server.properties"
        sasl = {"security": "org.apache.kafka.common.security", "user": USER, "password": PASSWORD}
        self.config.write_text(CONFIG.format(kafka=self, controller=reserve_ports(), pem_file=pem_file, **sasl))
        users = [f"--add-scram=SCRAM-SHA-{bits}=[name={USER},password={PASSWORD}]" for bits in (256, 512)]
        run(*self.java, "kafka.tools.StorageTool", "format", "-t", "c29qb3Vybi10ZXN0cy0wMQ", "-c", self.config, *users)

    def start(self) -> Self:
        """Also restarts the broker after `kill`, with the same ports and data."""
        self.log.write_text("")
        self.process = self.enter_context(running(*self.java, "kafka.Kafka", self.config, log=self.log))
        self.callback(self.process.kill)

        def has_started() -> bool:
            assert self.process.poll() is None, self.log.read_text()[-4_000:]
            return "Kafka Server started" in self.log.read_text()

        wait_until("Kafka has started", has_started, timeout=START_TIMEOUT_S, interval=0.2)
        return self

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def tool(self, name: str, *arguments: object, stdin: str = "") -> str:
        """Runs the class behind one of Kafka's scripts."""
        main = name if name.startswith("kafka.") else f"org.apache.kafka.tools.{name}"
        return run(*self.java, main, "--bootstrap-server", f"127.0.0.1:{self.port}", *arguments, stdin=stdin)

    def create_topic(self, topic: str, *options: str, partitions: int = 3) -> None:
        self.tool("TopicCommand", "--create", "--topic", topic, "--partitions", partitions, *options)

    def destination(self, topic: str, sasl: str = "scram-sha-512") -> list[object]:
        """The options of `sojourn forward`, with TLS and SASL."""
        url = f"kafkas://{USER}@127.0.0.1:{self.tls_port}/{topic}?sasl={sasl}"
        return ["--to", url, "--password-file", self.password_file, "--destination-ca-file", self.ca_file]

    def records(self, topic: str) -> list[Record]:
        """Reads the whole topic with the console consumer. That takes seconds, so poll the forwarder instead."""
        count = sum(int(line.split(":")[2]) for line in self.tool("GetOffsetShell", "--topic", topic).splitlines())
        if not count:
            return []
        options = [f"--formatter-property=print.{field}=true" for field in ("partition", "headers", "key")]
        options += ["--topic", topic, "--from-beginning", f"--max-messages={count}"]
        lines = self.tool("consumer.ConsoleConsumer", *options).split("\n")
        rows = [line.removeprefix("Partition:").split("\t") for line in lines if line.startswith("Partition:")]
        assert len(rows) == count
        return [Record(int(partition), *fields) for partition, *fields in rows]

    def events(self, topic: str) -> list[Any]:
        """The topic's CloudEvents, with duplicates but without pings."""
        events = (json.loads(record.value) for record in self.records(topic))
        return [event for event in events if event["type"] != "sojourn.ping"]
