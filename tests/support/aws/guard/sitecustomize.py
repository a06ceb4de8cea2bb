"""Stops any connection or name lookup beyond loopback before it is made.

The AWS fixtures import it, and put this folder on the PYTHONPATH of the processes that they start.
It is active while the variable below is set.
"""

import ipaddress
import os
import sys

VARIABLE = "UNMOOR_TEST_LOOPBACK_ONLY"


class BeyondLoopbackError(BaseException):
    """Not an Exception, so that no retry loop hides it."""


def _is_local(host):
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host in {None, "", "localhost"}
    return address.is_loopback or address.is_unspecified


def _audit(event, arguments):
    if event in {"socket.getaddrinfo", "socket.gethostbyname"}:
        host = arguments[0]
    elif event in {"socket.connect", "socket.sendto"} and isinstance(arguments[1], tuple):
        host = arguments[1][0]
    else:
        return
    if os.environ.get(VARIABLE) and not _is_local(host):
        raise BeyondLoopbackError(f"{event} to {host}: tests may only use loopback")


sys.addaudithook(_audit)
