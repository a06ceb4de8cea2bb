"""HTTPS front end of the embedded API server, for kubectl and other clients.

``HttpApiServer`` handles paths, parameters, content types, tables, discovery and OpenAPI. Object
semantics stay in ``ApiServer``.

It does not support CBOR, protobuf responses (protobuf requests are accepted), and anything that
needs a running container (logs, exec, attach, port-forward, metrics). These get an explanatory
error.
"""

from unmoor.sim.http.request_info import RequestInfo
from unmoor.sim.http.server import HttpApiServer

__all__ = ["HttpApiServer", "RequestInfo"]
