"""Host name validation and HTTP proxy selection.

An explicit proxy wins over the environment. ``HTTPS_PROXY``, ``HTTP_PROXY`` and ``NO_PROXY`` follow
kubectl rather than curl: loopback is never proxied, and a name in ``NO_PROXY`` also matches its
subdomains.
"""

import re
from base64 import b64encode
from collections.abc import Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Any
from urllib.parse import SplitResult, unquote, urlsplit

import msgspec

from unmoor.kube.errors import ConfigError
from unmoor.kube.secret import Secret


def is_valid_host(text: str) -> bool:
    """Check for a host name (IDNs included) or an IP address, without a port."""
    if ":" in text:
        try:
            IPv6Address(text)
        except ValueError:
            return False
        return True
    if not re.fullmatch(r"[\w-][\w.-]*", text):
        return False
    try:
        text.encode("idna")
    except UnicodeError:  # A label is empty, too long, or invalid under IDNA.
        return False
    return True


_DEFAULT_PORTS = {"http": 80, "https": 443}
_SOCKS_SCHEMES = {"socks", "socks4", "socks4a", "socks5", "socks5h"}
_REMEDY = "use http://host:port or https://host:port"

type IpAddress = IPv4Address | IPv6Address


class Proxy(msgspec.Struct, frozen=True):
    """An HTTP proxy. ``url`` does not include the userinfo."""

    url: str
    username: str = ""
    password: Secret = Secret("")

    def build_request_kwargs(self, target: str, headers: Mapping[str, str]) -> dict[str, Any]:
        """Return the aiohttp arguments for a request to ``target`` through this proxy."""
        auth_headers = {}
        if self.username:
            pair = f"{self.username}:{self.password.reveal()}"
            auth_headers["Proxy-Authorization"] = f"Basic {b64encode(pair.encode()).decode()}"
        if target.startswith("https:"):  # The proxy cannot see inside a CONNECT tunnel.
            return {"proxy": self.url, "proxy_headers": auth_headers, "headers": headers}
        return {"proxy": self.url, "headers": {**headers, **auth_headers}}


def parse_proxy_url(text: str, origin: str, field: str) -> Proxy:
    """Parse a proxy URL. Raises ConfigError, which never includes the userinfo."""
    prefix = "" if "@" in text else f"{text!r}: "
    try:
        parts = urlsplit(text)
        host, port = parts.hostname, parts.port
    except ValueError:
        raise ConfigError(origin, field, f"{prefix}not a URL", _REMEDY) from None
    if parts.scheme in _SOCKS_SCHEMES:
        raise ConfigError(
            origin,
            field,
            f"{parts.scheme} proxies are not supported",
            "use an http proxy, or forward a port (ssh -L 6443:API_SERVER:6443 HOST) and set "
            "server to https://127.0.0.1:6443 and tls-server-name to the API server's name",
        )
    if parts.scheme not in _DEFAULT_PORTS or not host or not is_valid_host(host):
        raise ConfigError(origin, field, f"{prefix}not a valid proxy URL", _REMEDY)
    if parts.path.strip("/") or parts.query or parts.fragment:
        raise ConfigError(origin, field, f"{prefix}must not have a path or query", _REMEDY)
    name = f"[{host}]" if ":" in host else host
    return Proxy(
        f"{parts.scheme}://{name}:{port or _DEFAULT_PORTS[parts.scheme]}",
        unquote(parts.username or ""),
        Secret(unquote(parts.password or "")),
    )


def proxy_from_environment(target: str, env: Mapping[str, str]) -> Proxy | None:
    """Return the proxy for ``target``, or None to connect directly. Raises ConfigError."""
    parts = urlsplit(target)
    upper = "HTTPS_PROXY" if parts.scheme == "https" else "HTTP_PROXY"
    field = upper if env.get(upper) else upper.lower()
    text = env.get(field, "").strip()
    if not text or _should_bypass_proxy(parts, env.get("NO_PROXY") or env.get("no_proxy") or ""):
        return None
    return parse_proxy_url(text if "://" in text else f"http://{text}", "environment", field)


def _should_bypass_proxy(target: SplitResult, no_proxy: str) -> bool:
    host = (target.hostname or "").lower().rstrip(".")
    port = target.port or _DEFAULT_PORTS.get(target.scheme, 0)
    address = _parse_ip(host)
    if host == "localhost" or (address is not None and address.is_loopback):
        return True
    entries = (entry.strip().lower() for entry in no_proxy.split(","))
    return any(_matches_no_proxy_entry(entry, host, address, port) for entry in entries if entry)


def _matches_no_proxy_entry(entry: str, host: str, address: IpAddress | None, port: int) -> bool:
    if entry == "*":
        return True
    if "/" in entry:
        try:
            return address is not None and address in ip_network(entry, strict=False)
        except ValueError:
            return False
    name, entry_port = _split_port(entry)
    if entry_port and entry_port != str(port):
        return False
    if (entry_ip := _parse_ip(name.strip("[]"))) is not None:
        return entry_ip == address
    if address is not None:
        return False
    name = name.removeprefix("*").rstrip(".")
    if name.startswith("."):
        return host.endswith(name)
    return host == name or host.endswith(f".{name}")


def _split_port(entry: str) -> tuple[str, str]:
    if entry.count(":") > 1 and not entry.startswith("["):
        return entry, ""  # The entry is an IPv6 address.
    name, colon, port = entry.rpartition(":")
    return (name, port) if colon and not port.endswith("]") else (entry, "")


def _parse_ip(text: str) -> IpAddress | None:
    try:
        return ip_address(text)
    except ValueError:
        return None
