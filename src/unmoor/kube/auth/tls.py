"""TLS client contexts, for an API server and for other servers, and the loading of private keys."""

import ssl
import tempfile
from collections.abc import Callable

from unmoor.kube.auth.file_reload import ReloadingFiles
from unmoor.kube.errors import ConfigError
from unmoor.kube.rest_config import RestConfig
from unmoor.kube.secret import Secret
from unmoor.runtime.ports import Clock

PEM_REMEDY = "provide a PEM certificate (BEGIN CERTIFICATE to END CERTIFICATE)"


class TlsContextCache:
    """Caches the TLS context until the CA or the client certificate rotates.

    Connections are pooled by context, so a new context opens new connections and leaves those in
    use alone.
    """

    def __init__(self, config: RestConfig, clock: Clock) -> None:
        """Validate the TLS configuration. Raises ConfigError."""
        self._config = config
        self._ca = ReloadingFiles(
            [config.ca_data],
            [config.ca_file] if config.ca_file else [],
            clock,
            lambda contents: is_valid_ca(contents[0]),
        )
        self._cached: tuple[tuple[str, str, Secret], ssl.SSLContext] | None = None
        self.get(config.certificate, config.key)

    def get(self, certificate: str, key: Secret) -> ssl.SSLContext | None:
        """Return the context for a key pair, or None for plain HTTP. Raises ConfigError."""
        config = self._config
        if not config.server.startswith("https:"):
            return None
        cache_key = (self._ca.get()[0], certificate, key)
        if self._cached is None or self._cached[0] != cache_key:
            if config.is_insecure:
                context = _new_context()
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
            else:
                context = new_verifying_context(cache_key[0], config.origin)
            if certificate:
                load_client_certificate(context, certificate, key, config.origin)
            self._cached = cache_key, context
        return self._cached[1]


def new_system_context() -> ssl.SSLContext:
    """Trust the system roots, or those that ``SSL_CERT_FILE`` names."""
    context = _new_context()
    context.load_default_certs()
    return context


def new_verifying_context(
    ca_data: str, origin: str, field: str = "certificate-authority"
) -> ssl.SSLContext:
    """Trust ``ca_data``, or the system roots if it is empty. Raises ConfigError."""
    if not ca_data:
        return new_system_context()
    context = _new_context()
    try:
        # Bundles may have non-ASCII comments, which ssl rejects.
        context.load_verify_locations(cadata=ca_data.encode("ascii", "ignore").decode())
    except ssl.SSLError, ValueError:
        raise ConfigError(origin, field, "contains no valid certificate", PEM_REMEDY) from None
    return context


def load_key_pair(
    context: ssl.SSLContext,
    certificate: str,
    key: Secret,
    get_passphrase: Callable[[], bytes] | None = None,
) -> None:
    """Present the pair on new connections. Raises SSLError, and ConfigError without ``TMPDIR``.

    ``ssl`` reads keys only from a path, so they pass through a file that only this user can read
    and that is deleted at once. The chart sets ``TMPDIR`` to a file system in memory.
    """
    try:
        with tempfile.NamedTemporaryFile(prefix="unmoor-tls-", buffering=0) as file:
            file.write(f"{certificate}\n{key.reveal()}".encode())
            context.load_cert_chain(file.name, password=get_passphrase)
    except ssl.SSLError:
        raise
    except OSError as error:
        problem = f"cannot write a private key to a temporary file ({error})"
        remedy = "set it to a writable directory, such as /dev/shm in a container"
        raise ConfigError("the environment", "TMPDIR", problem, remedy) from None


def load_client_certificate(
    context: ssl.SSLContext, certificate: str, key: Secret, origin: str
) -> None:
    """Load a client certificate and key into the context. Raises ConfigError."""

    def reject_passphrase() -> bytes:
        raise ConfigError(
            origin,
            "client-key",
            "passphrase-protected keys are not supported",
            "remove the passphrase: openssl pkey -in old.key -out new.key",
        )

    try:
        load_key_pair(context, certificate, key, reject_passphrase)
    except ssl.SSLError as error:
        raise ConfigError(
            origin,
            "client-certificate",
            f"certificate and key do not match ({error.reason or 'not PEM'})",
            "provide the certificate and its matching key in PEM",
        ) from None


def is_valid_ca(text: str) -> bool:
    try:
        new_verifying_context(text, "")
    except ConfigError:
        return False
    return bool(text)


def is_valid_key_pair(certificate: str, key: Secret) -> bool:
    try:
        load_client_certificate(_new_context(), certificate, key, "")
    except ConfigError:
        return False
    return True


def _new_context() -> ssl.SSLContext:
    # Many cluster CAs lack the extensions that create_default_context would require.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # As in Go, a trusted certificate need not be a root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
