"""A fake OpenID Connect issuer that supports token refresh and verification."""

import asyncio
import base64
import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Self

from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from tests.support.kube.certificates import CertificateAuthority

CLIENT_ID, CLIENT_SECRET = "unmoor-tests", "client:s3cret"


def now() -> datetime:
    """Use real time, because verifiers do."""
    return datetime.now(UTC)  # noqa: TID251


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class FakeIssuer:
    """Issues an ID token for each valid refresh token.

    ID tokens last ``lifetime_s``. With ``rotates``, a refresh token can be used only once.
    """

    def __init__(self, directory: Path, *, is_strict: bool = False) -> None:
        self.ca = CertificateAuthority("issuers", is_strict=is_strict)
        identity = self.ca.issue("issuer", x509.IPAddress(ip_address("127.0.0.1")))
        chain = directory / "issuer.pem"
        chain.write_text(identity.certificate + identity.key)
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(chain)
        self._key = rsa.generate_private_key(65537, 2048)
        self._runner: web.AppRunner | None = None
        self.port = 0
        self.now = now
        self.lifetime_s = 600
        self.rotates = True
        self.methods = ["client_secret_basic"]
        self.valid_refresh_tokens = {"refresh-0"}
        self.requests: list[tuple[str, dict[str, str]]] = []
        self.override: web.Response | None = None
        self.metadata: dict[str, Any] = {}

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}"

    @property
    def refreshes(self) -> int:
        """The number of token requests."""
        return len(self.requests)

    def id_token(self, expires_in_s: float, **claims: Any) -> str:
        """Return a signed ID token."""
        issued_at = self.now().timestamp()
        payload = {
            "iss": self.url,
            "sub": "ann",
            "aud": CLIENT_ID,
            "iat": int(min(issued_at, issued_at + expires_in_s - 1)),
            "exp": int(issued_at + expires_in_s),
        } | claims
        header = {"alg": "RS256", "kid": "k1", "typ": "JWT"}
        signed = ".".join(base64url(json.dumps(part).encode()) for part in (header, payload))
        signature = self._key.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256())
        return f"{signed}.{base64url(signature)}"

    def user(self, id_token: str = "", **overrides: str) -> Any:
        """Return a kubeconfig user for this issuer."""
        ca_data = base64.b64encode(self.ca.certificate.encode()).decode()
        config = {
            "idp-issuer-url": self.url,
            "client-id": CLIENT_ID,
            "client-secret": CLIENT_SECRET,
            "idp-certificate-authority-data": ca_data,
            "id-token": id_token,
            "refresh-token": "refresh-0",
        } | {key.replace("_", "-"): value for key, value in overrides.items()}
        return {"auth-provider": {"name": "oidc", "config": config}}

    # Server

    async def __aenter__(self) -> Self:
        app = web.Application()
        app.router.add_get("/.well-known/openid-configuration", self._discovery)
        app.router.add_get("/keys", self._keys)
        app.router.add_post("/token", self._token)
        self._runner = web.AppRunner(app, shutdown_timeout=0.01)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", self.port, ssl_context=self._tls).start()
        self.port = int(self._runner.addresses[0][1])
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._runner is not None:
            await self._runner.cleanup()

    @contextmanager
    def run_in_thread(self) -> Iterator[Self]:
        """Run the issuer on its own event loop."""
        loop = asyncio.new_event_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        try:
            asyncio.run_coroutine_threadsafe(self.__aenter__(), loop).result(30)
            yield self
            asyncio.run_coroutine_threadsafe(self.__aexit__(), loop).result(30)
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join(30)
            loop.close()

    async def _discovery(self, _: web.Request) -> web.Response:
        metadata = {
            "issuer": self.url,
            "token_endpoint": f"{self.url}/token",
            "authorization_endpoint": f"{self.url}/login",
            "jwks_uri": f"{self.url}/keys",
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["RS256"],
            "token_endpoint_auth_methods_supported": self.methods,
        }
        return web.json_response(metadata | self.metadata)

    async def _keys(self, _: web.Request) -> web.Response:
        public = self._key.public_key().public_numbers()
        numbers = {
            name: base64url(value.to_bytes((value.bit_length() + 7) // 8, "big"))
            for name, value in (("n", public.n), ("e", public.e))
        }
        key = {"kty": "RSA", "alg": "RS256", "use": "sig", "kid": "k1"} | numbers
        return web.json_response({"keys": [key]})

    async def _token(self, request: web.Request) -> web.Response:
        form = {key: str(value) for key, value in (await request.post()).items()}
        self.requests.append((request.headers.get("Authorization", ""), form))
        if self.override is not None:
            return self.override
        token = form.get("refresh_token", "")
        if form.get("grant_type") != "refresh_token" or token not in self.valid_refresh_tokens:
            problem = {"error": "invalid_grant", "error_description": f"{token} is not known"}
            return web.json_response(problem, status=400)
        response = {"id_token": self.id_token(self.lifetime_s), "token_type": "Bearer"}
        response["access_token"] = "not-for-us"
        response["refresh_token"] = token
        if self.rotates:
            response["refresh_token"] = f"refresh-{self.refreshes}"
            self.valid_refresh_tokens = {response["refresh_token"]}
        return web.json_response(response)
