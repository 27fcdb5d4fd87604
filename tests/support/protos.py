"""A gRPC client that protoc generates from the checkout's protos."""

import json
import sys
import tempfile
from functools import cache
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

from tests.support import ROOT
from tests.support.processes import run

SESSIONS = "sojourn.session.v1.SessionService"
DIRECTORY = "sojourn.directory.v1.DirectoryService"
CLUSTER = "sojourn.cluster.v1.ClusterService"


@cache
def descriptors() -> Any:
    pool = descriptor_pool.DescriptorPool()
    with tempfile.NamedTemporaryFile() as compiled:
        options = [f"-I{ROOT}/proto", "--include_imports", f"--descriptor_set_out={compiled.name}"]
        run(sys.executable, "-m", "grpc_tools.protoc", *options, *ROOT.glob("proto/sojourn/**/*.proto"))
        for file in descriptor_pb2.FileDescriptorSet.FromString(compiled.read()).file:
            pool.Add(file)
    return pool


class GrpcClient:
    """One mTLS connection. Messages are dictionaries in the form that the HTTP port uses."""

    def __init__(self, port: int, certificates: Path, service_config: object = None) -> None:
        self.pool = descriptors()
        files = [(certificates / name).read_bytes() for name in ("ca.pem", "client.key", "client.pem")]
        options = [
            ("grpc.service_config", json.dumps(service_config or {})),
            ("grpc.use_local_subchannel_pool", 1),
            ("grpc.enable_http_proxy", 0),
        ]
        self.channel = grpc.secure_channel(f"127.0.0.1:{port}", grpc.ssl_channel_credentials(*files), options)

    def __call__(self, method: str, request: dict[str, Any], timeout: float = 10) -> Any:
        """Calls `SERVICE/METHOD`. Raises grpc.RpcError."""
        descriptor = self.pool.FindMethodByName(method.replace("/", "."))
        request_type = message_factory.GetMessageClass(descriptor.input_type)
        response_type = message_factory.GetMessageClass(descriptor.output_type)
        stub = self.channel.unary_unary(f"/{method}", request_type.SerializeToString, response_type.FromString)
        response = stub(json_format.ParseDict(request, request_type()), timeout=timeout)
        return json_format.MessageToDict(response, always_print_fields_with_no_presence=True)

    def close(self) -> None:
        self.channel.close()
