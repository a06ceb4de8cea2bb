"""Generates an ephemeral CA, serving certificate and admin client certificate.

``cryptography`` is slow to load, so it is imported lazily.
"""

import ipaddress
import ssl
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
lazy from cryptography import x509
lazy from cryptography.hazmat.primitives import hashes, serialization
lazy from cryptography.hazmat.primitives.asymmetric import ec
lazy from cryptography.x509.oid import NameOID

from unmoor.kube.auth.tls import load_key_pair
from unmoor.kube.secret import Secret

VALIDITY = timedelta(days=3650)
ADMIN_USER = "unmoor-admin"
ADMIN_GROUP = "system:masters"


class KeyPair(msgspec.Struct, frozen=True):
    """A certificate and its key, in PEM."""

    certificate: str
    key: str


class Certificates(msgspec.Struct, frozen=True):
    """The CA certificate, the serving key pair and the admin's key pair."""

    ca_pem: str
    server: KeyPair
    client: KeyPair

    def new_ssl_context(self) -> ssl.SSLContext:
        """Build the server's TLS context. Client certificates are optional."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_verify_locations(cadata=self.ca_pem)
        context.verify_mode = ssl.CERT_OPTIONAL
        context.set_alpn_protocols(["http/1.1"])
        load_key_pair(context, self.server.certificate, Secret(self.server.key))
        return context


def generate(hosts: tuple[str, ...], now: datetime) -> Certificates:
    ca_key = ec.generate_private_key(ec.SECP256R1())
    ca_name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "unmoor simulation")])
    key_usage = x509.KeyUsage(
        digital_signature=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=True,
        encipher_only=False,
        decipher_only=False,
    )
    constraints = x509.BasicConstraints(ca=True, path_length=0)
    signer = _Signer(ca_name, ca_key, now)
    ca = signer.sign(ca_name, ca_key.public_key(), ((constraints, True), (key_usage, True)))
    names = x509.SubjectAlternativeName([_to_san(host) for host in hosts])
    server = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "kube-apiserver")])
    admin = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, ADMIN_GROUP),
            x509.NameAttribute(NameOID.COMMON_NAME, ADMIN_USER),
        ]
    )
    return Certificates(
        _to_pem(ca),
        signer.issue_key_pair(server, ((names, False),)),
        signer.issue_key_pair(admin, ()),
    )


class _Signer:
    def __init__(self, name: x509.Name, key: ec.EllipticCurvePrivateKey, now: datetime) -> None:
        self._name, self._key = name, key
        self._not_before = now.astimezone(UTC) - timedelta(hours=1)

    def issue_key_pair(
        self, subject: x509.Name, extensions: tuple[tuple[x509.ExtensionType, bool], ...]
    ) -> KeyPair:
        key = ec.generate_private_key(ec.SECP256R1())
        pem = key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        return KeyPair(_to_pem(self.sign(subject, key.public_key(), extensions)), pem.decode())

    def sign(
        self,
        subject: x509.Name,
        key: ec.EllipticCurvePublicKey,
        extensions: tuple[tuple[x509.ExtensionType, bool], ...],
    ) -> x509.Certificate:
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(self._not_before)
            .not_valid_after(self._not_before + VALIDITY)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
                critical=False,
            )
        )
        for extension, is_critical in extensions:
            builder = builder.add_extension(extension, critical=is_critical)
        return builder.sign(self._key, hashes.SHA256())


def _to_pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def _to_san(name: str) -> Any:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)
