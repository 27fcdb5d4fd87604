"""Runs SeaweedFS, a real S3 server."""

import json
from contextlib import ExitStack
from pathlib import Path
from typing import Self
from xml.etree import ElementTree

from tests.support import tools
from tests.support.ports import reserve_ports
from tests.support.processes import run, running, wait_for_server

SEAWEEDFS = "seaweedfs=4.18"
BUCKET = "backups"
REGION = "us-east-1"
ACCESS_KEY_ID = "test-writer"
READ_ONLY_ACCESS_KEY_ID = "test-reader"
SECRET_ACCESS_KEY = "test-secret-access-key"


class S3Server(ExitStack):
    """Serves the bucket `BUCKET` from `start` until the context exits. `host` must be an address of this machine."""

    def __init__(self, directory: Path, host: str = "127.0.0.1") -> None:
        super().__init__()
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self.host = host
        self.port = reserve_ports(8)
        self.url = f"http://{host}:{self.port}"

    def start(self, *flags: str) -> Self:
        """Also restarts the server after `kill`, with its data."""
        identities = [
            {"name": name, "credentials": [{"accessKey": name, "secretKey": SECRET_ACCESS_KEY}], "actions": actions}
            for name, actions in ((ACCESS_KEY_ID, ["Admin"]), (READ_ONLY_ACCESS_KEY_ID, ["Read", "List"]))
        ]
        (self.directory / "s3.json").write_text(json.dumps({"identities": identities}))
        options = [f"-dir={self.directory}", "-ip=127.0.0.1", "-master.telemetry=false", "-master.peers=none"]
        options += ["-master.volumeSizeLimitMB=256", "-volume.max=100", "-volume.minFreeSpace=10MiB"]
        options += ["-s3", "-s3.config=s3.json", f"-s3.ip.bind={self.host}", "-s3.port.iceberg=0"]
        options += ["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]
        for index, service in enumerate(("s3", "master", "volume", "filer")):
            options += [f"-{service}.port={self.port + index}", f"-{service}.port.grpc={self.port + 4 + index}"]
        log = self.directory / "log"
        command = [tools.conda(SEAWEEDFS) / "weed", "-logtostderr", "server", *options, *flags]
        self.process = self.enter_context(running(*command, log=log, cwd=self.directory))
        self.callback(self.process.kill)
        wait_for_server(self.process, log, self._accepts_writes)
        return self

    def _accepts_writes(self) -> bool:
        self.request("PUT", "", status=None)
        self.request("PUT", ".ready", "--data-binary", "ready", status=None)
        return self.request("GET", ".ready", status=None) == "ready" and not self.request("DELETE", ".ready")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def environment(self) -> dict[str, str]:
        """Configures `sojourn`. Every endpoint is this server, so that no default leads to AWS."""
        return {
            "AWS_ACCESS_KEY_ID": ACCESS_KEY_ID,
            "AWS_SECRET_ACCESS_KEY": SECRET_ACCESS_KEY,
            "AWS_REGION": REGION,
            "AWS_ALLOW_HTTP": "true",
            "AWS_ENDPOINT_URL": self.url,
            "AWS_ENDPOINT_URL_S3": self.url,
            "AWS_ENDPOINT_URL_STS": self.url,
            "AWS_METADATA_ENDPOINT": self.url,
        }

    def request(self, method: str, key: str, *options: object, status: int | None = 0) -> str:
        """Sends a request with curl, as a client that is independent of Sojourn."""
        signature = ["--aws-sigv4", f"aws:amz:{REGION}:s3", "--user", f"{ACCESS_KEY_ID}:{SECRET_ACCESS_KEY}"]
        headers = ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "Content-Type: application/octet-stream"]
        curl = ["curl", "--silent", "--fail-with-body", "--max-time", 60, "--noproxy", "*", "-X", method]
        return run(*curl, *signature, *headers, *options, f"{self.url}/{BUCKET}/{key}", status=status)

    def keys(self, prefix: str = "") -> list[str]:
        """The keys of the objects, among the bucket's first 1,000."""
        return self._list("?list-type=2", prefix)

    def incomplete_uploads(self, prefix: str = "") -> list[str]:
        """The keys of the multipart uploads that were neither completed nor aborted."""
        return self._list("?uploads=", prefix)

    def _list(self, query: str, prefix: str) -> list[str]:
        keys = (key.text or "" for key in ElementTree.fromstring(self.request("GET", query)).iterfind(".//{*}Key"))
        return sorted(key for key in keys if key.startswith(prefix))
