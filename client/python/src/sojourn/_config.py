"""Validates the settings of a client, and fills in their defaults from the environment."""

from __future__ import annotations

import base64
import ipaddress
import os
import re
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import unquote_to_bytes, urlsplit

from .errors import ConfigurationError

_VISIBLE_ASCII = re.compile("[!-~]+")


class Endpoint(NamedTuple):
    """The address of a node."""

    scheme: str
    host: str
    port: int
    node_id: str = ""
    """The node that must respond here. Only the addresses that a cluster has named have one."""
    tls_name: str = ""
    """The name that the certificate must have, if that is not `host`."""

    @property
    def is_learned(self) -> bool:
        return bool(self.node_id)

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.authority}"

    @property
    def authority(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Proxy:
    endpoint: Endpoint
    headers: dict[str, str] = field(repr=False)


def endpoints(urls: str | Sequence[str] | None) -> list[Endpoint]:
    if urls is None:
        urls = os.environ.get("SOJOURN_URL", "")
    if isinstance(urls, str):
        urls = urls.split(",")
    result = list(dict.fromkeys(endpoint(url.strip()) for url in urls if url.strip()))
    if not result:
        raise ConfigurationError("no URL: pass `url` or set SOJOURN_URL")
    return result


def endpoint(url: str) -> Endpoint:
    # The message omits the URL, which may contain a password.
    invalid = ConfigurationError("a URL must have the form https://HOST:PORT, without credentials, path or query")
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise invalid from None
    has_extras = "@" in parts.netloc or parts.path not in ("", "/") or parts.query or parts.fragment
    if parts.scheme not in ("http", "https") or not parts.hostname or has_extras or not is_header_value(url):
        raise invalid
    if parts.scheme == "http" and not is_loopback(parts.hostname):
        raise ConfigurationError("http:// would expose the API key, so it is allowed only for loopback: use https://")
    default_port = 443 if parts.scheme == "https" else 80
    return Endpoint(parts.scheme, parts.hostname, default_port if port is None else port)


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def is_header_value(text: str) -> bool:
    return bool(_VISIBLE_ASCII.fullmatch(text))


def proxy(url: str | None) -> Proxy | None:
    """HTTPS_PROXY does not apply: it usually leads to the internet, and not to the cluster."""
    if not (url := os.environ.get("SOJOURN_PROXY", "") if url is None else url):
        return None
    invalid = ConfigurationError("the proxy must have the form http://[USER:PASSWORD@]HOST:PORT")
    try:
        parts = urlsplit(url)
        port = parts.port or 80
    except ValueError:
        raise invalid from None
    if parts.scheme != "http" or not parts.hostname or parts.path not in ("", "/") or not is_header_value(url):
        raise invalid
    headers = {}
    if parts.username is not None:
        credentials = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
        headers["Proxy-Authorization"] = f"Basic {base64.b64encode(credentials).decode()}"
    return Proxy(Endpoint("http", parts.hostname, port), headers)


def routing(is_on: bool | None) -> bool:
    if is_on is None:
        is_on = {"on": True, "off": False}.get(os.environ.get("SOJOURN_ROUTING") or "on")
    if not isinstance(is_on, bool):
        raise ConfigurationError("`routing` must be True or False, and SOJOURN_ROUTING `on` or `off`")
    return is_on


def api_key(key: str | None) -> str:
    key = (os.environ.get("SOJOURN_API_KEY", "") if key is None else key).strip()
    if not key:
        raise ConfigurationError("no API key: pass `api_key` or set SOJOURN_API_KEY")
    if not is_header_value(key):
        raise ConfigurationError("the API key contains spaces, control characters or non-ASCII characters")
    return key


def namespace(name: str | None) -> str:
    if name is None:
        name = os.environ.get("SOJOURN_NAMESPACE") or "default"
    if not re.fullmatch("[a-z0-9_.-]{1,64}", name):
        raise ConfigurationError("the namespace must have 1 to 64 characters from a-z, 0-9, `_`, `.` and `-`")
    return name


def tls_context(ca_file: str | os.PathLike[str] | None, nodes: Sequence[Endpoint]) -> ssl.SSLContext | None:
    if ca_file is None and all(node.scheme == "http" for node in nodes):
        return None
    try:
        return ssl.create_default_context(cafile=ca_file)
    except OSError as error:
        raise ConfigurationError(f"cannot load the CA file: {error}") from error
