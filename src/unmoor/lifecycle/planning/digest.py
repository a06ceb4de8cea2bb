"""Is a plan as it was made? A checksum against edits and damage, and no signature.

Must not: depend on how the JSON is formatted.
"""

from __future__ import annotations

import hashlib

import msgspec
from msgspec.structs import replace

from unmoor.lifecycle.planning.document import Plan


def with_digest(plan: Plan) -> Plan:
    """Return the plan with the SHA-256 of all its other fields."""
    # Decoding turns a 0 in a field of floats into 0.0, as it will for the reader.
    read = msgspec.json.decode(msgspec.json.encode(replace(plan, digest="")), type=Plan)
    text = msgspec.json.encode(read, order="sorted")
    return replace(plan, digest=f"sha256:{hashlib.sha256(text).hexdigest()}")
