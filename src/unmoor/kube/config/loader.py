"""Finds the client configuration.

The search order is: an explicit file, ``KUBECONFIG``, the pod's service account,
``~/.kube/config``. Unsupported settings raise an error, because a silently ignored credential looks
like a broken cluster.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from unmoor.kube.auth.file_reload import read_small_file
from unmoor.kube.auth.types import AuthError, TokenFileAuth, read_token
from unmoor.kube.config import kubeconfig
from unmoor.kube.proxy import proxy_from_environment
from unmoor.kube.rest_config import ConfigError, RestConfig
from unmoor.model.formatting import format_host_port

__all__ = ["ConfigError", "RestConfig", "load", "load_in_cluster"]

SERVICE_ACCOUNT_DIR = Path("/var/run/secrets/kubernetes.io/serviceaccount")
"""Where the kubelet mounts the pod's token, CA and namespace."""


def load(
    *,
    path: str = "",
    context: str = "",
    environ: Mapping[str, str] = os.environ,
    service_account: Path = SERVICE_ACCOUNT_DIR,
) -> RestConfig:
    """Load the first configuration in the search order. Raises ConfigError.

    ``path`` names a kubeconfig file, and ``context`` one of its contexts.
    """
    home = Path(environ.get("HOME", "/nonexistent")) / ".kube" / "config"
    if path:
        return kubeconfig.load([Path(path)], context, environ=environ)
    if environ.get("KUBECONFIG"):
        paths = [Path(part) for part in environ["KUBECONFIG"].split(os.pathsep) if part]
        return kubeconfig.load(paths, context, environ=environ, must_exist=False)
    if environ.get("KUBERNETES_SERVICE_HOST") and not context:
        return load_in_cluster(environ, service_account)
    if home.exists():
        return kubeconfig.load([home], context, environ=environ)
    raise ConfigError(
        "no cluster",
        "",
        f"KUBECONFIG is not set, {home} does not exist, and unmoor is not running in a pod",
        "specify a file with --kubeconfig",
    )


def load_in_cluster(environ: Mapping[str, str], root: Path = SERVICE_ACCOUNT_DIR) -> RestConfig:
    """Load the configuration from the pod's service account. Raises ConfigError."""
    origin = "service account of this pod"
    host, port = environ.get("KUBERNETES_SERVICE_HOST"), environ.get("KUBERNETES_SERVICE_PORT")
    if not host or not port:
        raise ConfigError(
            origin,
            "KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT",
            "both must be set",
            "the kubelet sets them in every pod; outside a pod, use a kubeconfig",
        )
    token = root / "token"
    try:
        read_token(token)
    except AuthError as error:
        raise ConfigError(
            origin, "token", str(error), "set automountServiceAccountToken: true on the pod"
        ) from None
    namespace = _read_file(root / "namespace").strip() if (root / "namespace").exists() else ""
    server = f"https://{format_host_port(host, port)}"
    return RestConfig(
        server=server,
        origin=origin,
        namespace=namespace or "default",
        auth=TokenFileAuth(token),
        ca_data=_read_ca(root / "ca.crt", origin),
        ca_file=root / "ca.crt",
        proxy=proxy_from_environment(server, environ),
    )


def _read_ca(path: Path, origin: str) -> str:
    try:
        return _read_file(path)
    except OSError as error:
        raise ConfigError(
            origin,
            "ca.crt",
            f"{path}: {error.strerror}",
            "the ConfigMap kube-root-ca.crt must exist in the namespace",
        ) from None


def _read_file(path: Path) -> str:
    return read_small_file(path, "latin-1")
