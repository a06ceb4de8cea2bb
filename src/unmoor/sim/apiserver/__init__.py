"""A deterministic, in-memory Kubernetes API server that stores raw JSON.

``ApiServer`` is reached in process through ``DirectApi``, or over HTTP. ``ServerFeatures`` sets its
fidelity: by default it tracks no managedFields before the first apply, stores built-in fields of
the wrong type (so that clients meet undecodable objects), and applies only the defaults that the
simulation reads.

Not implemented: authorization, quotas, limit ranges, service accounts, and PV and PVC protection
finalizers. Terminating namespaces are finalized by a simulated controller.
"""

from unmoor.sim.apiserver.options import (
    CONFORMANT,
    CONFORMANT_NO_CRDS,
    LENIENT,
    LENIENT_ALL_KINDS,
    RequestOptions,
    ServerFeatures,
)
from unmoor.sim.apiserver.server import ApiServer, ListResult
from unmoor.sim.apiserver.storage import Observer, WriteRecord
from unmoor.sim.apiserver.watch import ServerWatch

__all__ = [
    "CONFORMANT",
    "CONFORMANT_NO_CRDS",
    "LENIENT",
    "LENIENT_ALL_KINDS",
    "ApiServer",
    "ListResult",
    "Observer",
    "RequestOptions",
    "ServerFeatures",
    "ServerWatch",
    "WriteRecord",
]
