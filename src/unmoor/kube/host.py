"""Host name validation and HTTP proxy selection.

An explicit proxy wins over the environment. ``HTTPS_PROXY``, ``HTTP_PROXY`` and ``NO_PROXY`` follow
kubectl rather than curl: loopback is never proxied, and a name in ``NO_PROXY`` also matches its
subdomains.
"""

from __future__ import annotations

import re
from ipaddress import IPv6Address


def is_valid_host(text: str) -> bool:
    """Check for a host name (IDNs included) or an IP address, without a port."""
    if ":" in text:
        try:
            IPv6Address(text)
        except ValueError:
            return False
        return True
    if not re.fullmatch(r"[\w-][\w.-]*", text):
        return False
    try:
        text.encode("idna")
    except UnicodeError:  # a label is empty, too long, or invalid under IDNA
        return False
    return True
