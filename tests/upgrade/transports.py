"""The two protocols of the native API, in the form that `NativeClient` expects."""

import http.client
import json
from contextlib import closing, suppress
from functools import cache

import grpc

from tests.support.polling import DEADLINE_S
from tests.support.protos import GrpcClient
from tests.support.web import call_api

FINAL_STATUSES = (http.HTTPStatus.OK, http.HTTPStatus.BAD_REQUEST, http.HTTPStatus.NOT_FOUND)
FINAL_CODES = (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.FAILED_PRECONDITION, grpc.StatusCode.NOT_FOUND)


def over_http(cluster):
    def send(node, method, request):
        with suppress(OSError, http.client.HTTPException):
            response = call_api(node.api_port, cluster.api_key, method, request)
            if response.status in FINAL_STATUSES:
                return json.loads(response.body)
        return None

    return send


def over_grpc(cluster):
    # A restarted node gets a new channel, because the old one is waiting to reconnect.
    @cache
    def client(port, _process):
        return cluster.enter_context(closing(GrpcClient(port, cluster.certificates)))

    def send(node, method, request):
        try:
            # While a node is down, a logout that waits for all regions takes its whole deadline.
            deadline_s = 3 if "wait" in request else DEADLINE_S
            return client(node.grpc_port, node.process)(method, request, deadline_s)
        except grpc.RpcError as error:
            if error.code() not in FINAL_CODES:
                return None
            return {"code": error.code().name, "reason": dict(error.trailing_metadata()).get("sojourn-reason")}

    return send
