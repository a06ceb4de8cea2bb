"""Posts an AdmissionReview to the URL of a stored webhook."""

import ssl
from base64 import b64decode

import aiohttp

from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import Unreachable


async def post_review(client_config: JSON, review: bytes) -> bytes:
    """Trust only ``caBundle``, as it is now. The caller limits the time. Raises Unreachable."""
    url = client_config["url"]
    try:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(cadata=b64decode(client_config.get("caBundle") or "").decode())
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout()) as session,
            session.post(
                url,
                data=review,
                headers={"Content-Type": "application/json"},
                ssl=tls,
                allow_redirects=False,
                raise_for_status=True,
            ) as response,
        ):
            return await response.read()
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise Unreachable(f'Post "{url}": {error}') from None
