"""The plan schema that ``unmoor plan -o json`` prints and ``unmoor apply`` reads.

The published JSON schema is generated from these types. Within a version, fields are only added.
Money is in USD, or null if a price is unknown; CPU is in millicores and memory in bytes. Pods are
written ``namespace/name`` and keep that name when they move.
"""

from __future__ import annotations

import hashlib

import msgspec
from msgspec.structs import replace

from unmoor.lifecycle.planning.document import PlanDocument


def with_digest(plan: PlanDocument) -> PlanDocument:
    """Return the plan with the SHA-256 of its other fields, independent of formatting.

    The digest detects edits and corruption. It is not a signature.
    """
    # Decoding turns 0 into 0.0 in float fields, as it will for the reader.
    normalized = msgspec.json.decode(
        msgspec.json.encode(replace(plan, digest="")), type=PlanDocument
    )
    text = msgspec.json.encode(normalized, order="sorted")
    return replace(plan, digest=f"sha256:{hashlib.sha256(text).hexdigest()}")
