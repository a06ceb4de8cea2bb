"""Fetches a resource from a BMC. The only request that it ever sends is a GET over verified TLS.

It uses Basic authentication, which every Redfish service must accept, and which leaves no session
behind. The certificate is checked, against the CAs or a pinned fingerprint, before a request is
sent. Errors quote nothing that the BMC sent, so they hold no credentials and are the same each
time.
"""

import asyncio
import base64
import os
import ssl
from functools import lru_cache
from http import HTTPStatus
from urllib.parse import urljoin

import aiohttp
from aiohttp.http_exceptions import HttpProcessingError

from unmoor.app.redfish.config import RedfishError, RedfishSystem, get_origin, read_text
from unmoor.kube.connection import ResponseTooLargeError, read_body

MAX_RESPONSE_BYTES = 2**18
MAX_REDIRECTS = 3
_REDIRECTS = frozenset({301, 302, 303, 307, 308})
_DATE_REMEDIES = {9: "check the clocks of the BMC and of this host", 10: "renew it"}
"""The keys are OpenSSL's codes for a certificate that is not yet valid, or has expired."""
_HEADERS = {
    "Accept": "application/json",
    "Accept-Encoding": "identity",
    "Cache-Control": "no-cache",
    "OData-Version": "4.0",
}


class LoginRejectedError(RedfishError):
    """The BMC did not accept the credentials."""


def open_session() -> aiohttp.ClientSession:
    """Return a session for one query. A BMC has too few connections to keep one open for longer."""
    return aiohttp.ClientSession(
        headers=_HEADERS, auto_decompress=False, cookie_jar=aiohttp.DummyCookieJar()
    )


async def fetch_system(
    session: aiohttp.ClientSession, system: RedfishSystem, timeout_s: float
) -> bytes:
    """Return the body of the system's resource. Raises RedfishError."""
    deadline = asyncio.get_running_loop().time() + timeout_s
    try:
        async with asyncio.timeout_at(deadline):
            return await _follow_redirects(session, system, deadline)
    except TimeoutError:
        problem = f"no answer within {timeout_s:g} s; check the BMC's power and network"
    except ResponseTooLargeError:
        problem = f"the reply is longer than {MAX_RESPONSE_BYTES >> 10} KiB; check the system"
    except aiohttp.ClientConnectorCertificateError as error:
        problem = _describe_untrusted(error.certificate_error)
    except aiohttp.ServerFingerprintMismatch:
        problem = (
            "the certificate does not have the pinned fingerprint; check the address, and update "
            "fingerprint if the certificate was replaced"
        )
    except aiohttp.ClientSSLError:
        problem = "the TLS handshake failed; check that the port serves TLS 1.2 or later"
    except aiohttp.ClientConnectorDNSError:
        problem = "the host name does not resolve; check the address"
    except OSError as error:
        reason = os.strerror(error.errno) if error.errno else "no route or no listener"
        problem = f"the connection failed ({reason}); check the BMC's power and network"
    except (aiohttp.ClientError, HttpProcessingError, ValueError) as error:
        problem = f"the request failed ({type(error).__name__}); check the address and the BMC"
    raise RedfishError(problem)


def _describe_untrusted(error: Exception) -> str:
    reason = getattr(error, "verify_message", "verification failed")
    remedy = _DATE_REMEDIES.get(getattr(error, "verify_code", 0), "check caFile and tlsServerName")
    return (
        f"the certificate is not trusted ({reason}); {remedy}, or pin it by setting fingerprint "
        "to its SHA-256 fingerprint"
    )


async def _follow_redirects(
    session: aiohttp.ClientSession, system: RedfishSystem, deadline: float
) -> bytes:
    url, login = system.url, base64.b64encode(system.credentials.reveal().encode()).decode()
    for _ in range(MAX_REDIRECTS + 1):
        async with session.get(
            url,
            headers={"Authorization": f"Basic {login}"},
            allow_redirects=False,
            ssl=_pin(system.fingerprint) if system.fingerprint else _get_tls_context(system),
            server_hostname=system.tls_server_name or None,
        ) as response:
            if response.status not in _REDIRECTS:
                _check_response(response)
                return await read_body(response, MAX_RESPONSE_BYTES, deadline)
            url = urljoin(url, response.headers.get("Location", ""))
        if get_origin(url) != system.origin:
            raise RedfishError(
                "it redirects to another host, port or scheme; use the BMC's own address"
            )
    raise RedfishError(f"it redirects more than {MAX_REDIRECTS} times; check the system")


def _check_response(response: aiohttp.ClientResponse) -> None:
    status = response.status
    if status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        raise LoginRejectedError(
            f"the login was rejected (HTTP {status}); check the username, the password and the "
            "account's role"
        )
    if status == HTTPStatus.NOT_FOUND:
        raise RedfishError("there is no such system (HTTP 404); /redfish/v1/Systems lists them")
    if status != HTTPStatus.OK:
        raise RedfishError(f"it answers with HTTP {status}; check the BMC")
    if response.headers.get("Age", "0") != "0":
        raise RedfishError("the reply comes from a cache; use the BMC's own address")


@lru_cache(maxsize=1024)
def _pin(digest: bytes) -> aiohttp.Fingerprint:
    """Cached, because aiohttp reuses a connection only for the same object."""
    return aiohttp.Fingerprint(digest)


def _get_tls_context(system: RedfishSystem) -> ssl.SSLContext:
    try:
        return _build_tls_context(read_text(system.ca_file) if system.ca_file else None)
    except ssl.SSLError, ValueError:
        raise RedfishError(f"{system.ca_file} has no valid PEM certificate; check caFile") from None


@lru_cache(maxsize=1024)
def _build_tls_context(authorities: str | None) -> ssl.SSLContext:
    # Unlike create_default_context, this does not take an empty file to mean the system's CAs.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if authorities is None:
        context.load_default_certs()
    else:
        context.load_verify_locations(cadata=authorities.encode("ascii", "ignore").decode())
        # The file may hold the BMC's own certificate, whose issuer is often not available.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
