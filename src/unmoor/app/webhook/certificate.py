"""Issues the webhook's certificate, and builds the TLS contexts that use it.

The certificate signs itself, so there is no CA key to keep, and ``caBundle`` lists the certificates
that may be served. ``cryptography`` is slow to load, so it is imported lazily.
"""

import ipaddress
import re
import ssl
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime, timedelta
from typing import NamedTuple

lazy from cryptography import exceptions, x509
lazy from cryptography.hazmat.primitives import hashes, serialization
lazy from cryptography.hazmat.primitives.asymmetric import ec
lazy from cryptography.x509.oid import ExtendedKeyUsageOID

from unmoor.kube.secret import Secret

VALIDITY = timedelta(days=365)
RENEW_BEFORE = VALIDITY / 3
MAX_CLOCK_SKEW = timedelta(hours=1)
_PEM_BLOCK = re.compile(r"-----BEGIN CERTIFICATE-----\n[A-Za-z0-9+/=\n]+-----END CERTIFICATE-----")


class KeyPair(NamedTuple):
    """A certificate and its key, in PEM."""

    certificate: str
    key: Secret


def issue(host: str, now: datetime) -> KeyPair:
    key, serial = ec.generate_private_key(ec.SECP256R1()), x509.random_serial_number()
    # OpenSSL finds a trusted certificate by its subject, so two in one bundle must differ in that.
    subject = x509.Name.from_rfc4514_string(f"CN=unmoor webhook {serial:x}")
    usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
    certificate = (
        x509.CertificateBuilder(subject, subject, key.public_key(), serial)
        .not_valid_before(now - MAX_CLOCK_SKEW)
        .not_valid_after(now + VALIDITY)
        .add_extension(x509.SubjectAlternativeName([_to_general_name(host)]), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(usage, critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    key_pem = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return KeyPair(certificate.public_bytes(pem).decode(), Secret(key_pem.decode()))


def needs_renewal(pair: KeyPair, host: str, now: datetime) -> bool:
    """Return whether the pair expires soon, is for another host, or is damaged."""
    if split_bundle(pair.certificate) != [pair.certificate]:
        return True
    try:
        certificate = x509.load_pem_x509_certificate(pair.certificate.encode())
        key = serialization.load_pem_private_key(pair.key.reveal().encode(), password=None)
        hosts = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        is_usable = key.public_key() == certificate.public_key() and _to_general_name(host) in hosts
    except ValueError, TypeError, x509.ExtensionNotFound, exceptions.UnsupportedAlgorithm:
        return True
    return not is_usable or now >= certificate.not_valid_after_utc - RENEW_BEFORE


def split_bundle(bundle: str) -> list[str]:
    return [f"{block}\n" for block in _PEM_BLOCK.findall(bundle)]


def build_client_context(trusted: Iterable[str]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for certificate in trusted:
        with suppress(ssl.SSLError):  # The API server also skips one that it cannot parse.
            context.load_verify_locations(cadata=certificate)
    return context


def _to_general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
