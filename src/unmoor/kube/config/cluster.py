"""Parses the ``cluster`` entry of a kubeconfig."""

from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

import msgspec

from unmoor.kube import proxy
from unmoor.kube.config.entry import EntryReader, PemData
from unmoor.kube.proxy import Proxy, is_valid_host

EXEC_EXTENSION = "client.authentication.k8s.io/exec"
"""Name of the cluster extension that is passed to exec plugins."""


class KubeconfigCluster(msgspec.Struct, frozen=True, kw_only=True):
    """One kubeconfig cluster. ``exec_info`` describes it in the format that exec plugins
    receive.
    """

    server: str
    ca: PemData
    is_insecure: bool
    tls_server_name: str
    proxy: Proxy | None
    exec_info: dict[str, Any]

    def __repr__(self) -> str:
        """Omit ``exec_info``, which may contain a proxy password."""
        return f"<cluster {self.server}>"


class _RawCluster(msgspec.Struct, frozen=True, rename="kebab"):
    server: str | None = None
    certificate_authority: str | None = None
    certificate_authority_data: str | None = None
    insecure_skip_tls_verify: bool | None = None
    tls_server_name: str | None = None
    proxy_url: str | None = None
    extensions: list[_Extension] | None = None


class _Extension(msgspec.Struct, frozen=True):
    name: str | None = None
    extension: Any = None

    def __repr__(self) -> str:
        """Omit the plugin-specific content."""
        return f"<extension {self.name}>"


def parse_cluster(reader: EntryReader, environ: Mapping[str, str]) -> KubeconfigCluster:
    cluster = reader.decode(_RawCluster)
    server = _validate_server_url(cluster.server or "", reader)
    ca = reader.read_pem("certificate-authority")
    if ca.text and cluster.insecure_skip_tls_verify:
        reader.fail(
            "insecure-skip-tls-verify",
            "conflicts with certificate-authority",
            "remove one of them; keep certificate-authority",
            True,
        )
    name = cluster.tls_server_name or ""
    if name and not is_valid_host(name):
        reader.fail(
            "tls-server-name", "not a valid host name", "use a host name without a port", name
        )
    return KubeconfigCluster(
        server=server,
        ca=ca,
        is_insecure=bool(cluster.insecure_skip_tls_verify),
        tls_server_name=name,
        proxy=(
            proxy.parse_proxy_url(cluster.proxy_url, reader.origin, "proxy-url")
            if cluster.proxy_url
            else proxy.proxy_from_environment(server, environ)
        ),
        exec_info=_build_exec_info(cluster, ca),
    )


def _validate_server_url(server: str, reader: EntryReader) -> str:
    remedy = "use https://host:port"
    if not server:
        reader.fail("server", "not set", remedy)
    if "@" in server:  # urlsplit finds no userinfo if the scheme is missing.
        reader.fail("server", "URL contains credentials", "move them to the user entry")
    try:
        parts = urlsplit(server)
        host, _ = parts.hostname, parts.port
    except ValueError:
        reader.fail("server", "not a URL", remedy)
    if parts.scheme not in {"https", "http"} or not host or not is_valid_host(host):
        reader.fail("server", f"{server!r} is not a valid API server URL", remedy)
    if parts.query or parts.fragment:
        reader.fail("server", "must not have a query or fragment", remedy)
    return server.rstrip("/")


def _build_exec_info(cluster: _RawCluster, ca: PemData) -> dict[str, Any]:
    """Build the cluster object for KUBERNETES_EXEC_INFO, with the CA always inline."""
    exec_info: dict[str, Any] = {"server": cluster.server}
    if cluster.tls_server_name:
        exec_info["tls-server-name"] = cluster.tls_server_name
    if cluster.insecure_skip_tls_verify:
        exec_info["insecure-skip-tls-verify"] = True
    if ca.text:
        exec_info["certificate-authority-data"] = ca.base64()
    if cluster.proxy_url:
        exec_info["proxy-url"] = cluster.proxy_url
    for extension in cluster.extensions or []:
        if extension.name == EXEC_EXTENSION:
            exec_info["config"] = extension.extension
    return exec_info
