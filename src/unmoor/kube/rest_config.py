"""Connection settings for one cluster, like client-go's ``rest.Config``."""

from pathlib import Path

import msgspec

from unmoor.kube.auth.types import AnonymousAuth, Auth, Impersonation, Secret
from unmoor.kube.errors import ConfigError
from unmoor.kube.proxy import Proxy

__all__ = ["ConfigError", "RestConfig"]


class RestConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Everything needed to connect to one cluster.

    ``server`` is a URL and may have a path. ``ca_data``, ``certificate`` and ``key`` are PEM, and
    are reread from the ``*_file`` paths because those files may be rotated. ``origin`` says in
    error messages where this configuration came from.
    """

    server: str
    origin: str = "config"
    namespace: str = "default"
    auth: Auth = AnonymousAuth()
    ca_data: str = ""
    ca_file: Path | None = None
    is_insecure: bool = False
    tls_server_name: str = ""
    certificate: str = ""
    certificate_file: Path | None = None
    key: Secret = Secret("")
    key_file: Path | None = None
    proxy: Proxy | None = None
    impersonation: Impersonation | None = None
