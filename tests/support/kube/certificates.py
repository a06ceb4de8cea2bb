"""Certificates for test servers and clients."""

from dataclasses import dataclass
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

PEM = serialization.Encoding.PEM
PKCS8 = serialization.PrivateFormat.PKCS8
SIGNS_CERTIFICATES = x509.KeyUsage(False, False, False, False, False, True, True, False, False)


@dataclass(frozen=True)
class IssuedCertificate:
    """A certificate and its key, in PEM."""

    certificate: str
    key: str


class CertificateAuthority:
    """Like many cluster CAs, it omits the extensions that Python requires, unless it is strict."""

    def __init__(
        self, name: str, parent: CertificateAuthority | None = None, *, is_strict: bool = False
    ) -> None:
        self._is_strict = is_strict
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        self._key = ec.generate_private_key(ec.SECP256R1())
        constraints = x509.BasicConstraints(ca=True, path_length=None)
        extensions = [(constraints, True), *([(SIGNS_CERTIFICATES, True)] if is_strict else [])]
        self.certificate = (parent or self)._sign(self._name, self._key, extensions)

    def issue(self, name: str, *sans: x509.GeneralName) -> IssuedCertificate:
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        names = [(x509.SubjectAlternativeName(sans), False)] if sans else []
        certificate = self._sign(subject, key, names)
        no_encryption = serialization.NoEncryption()
        return IssuedCertificate(certificate, key.private_bytes(PEM, PKCS8, no_encryption).decode())

    def _sign(
        self,
        subject: x509.Name,
        key: ec.EllipticCurvePrivateKey,
        extensions: list[tuple[x509.ExtensionType, bool]],
    ) -> str:
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(datetime(2020, 1, 1, tzinfo=UTC))
            .not_valid_after(datetime(2049, 1, 1, tzinfo=UTC))
        )
        if self._is_strict:
            own = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
            issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
            extensions = [*extensions, (own, False), (issuer, False)]
        for extension, is_critical in extensions:
            builder = builder.add_extension(extension, critical=is_critical)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(PEM).decode()
