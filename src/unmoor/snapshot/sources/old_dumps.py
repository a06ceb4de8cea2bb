"""Converts the settings in dumps of format 1, which releases up to 0.8.0 wrote.

Their controllers accepted old keys, so those must keep their effect in a plan or a replay. In a
later dump, such a key held disruption when the dump was taken, and so it stays as it is.
"""

import re
from contextlib import suppress
from typing import Any

import msgspec

from unmoor.model.config.old_keys import OLD_KEYS
from unmoor.snapshot.types import DECODE_ERRORS

FORMAT = 2
"""The ``format`` in the header of a new dump. Format 1 has no such field."""
_CONFIG_MAP = re.compile(rb'"ConfigMap"')


def convert_object(body: Any) -> Any:
    """Return the object with current keys. As in those releases, a current key wins."""
    match body:
        case {"kind": "ConfigMap", "data": dict(data)}:
            renamed = {new: text for key, text in data.items() if (new := OLD_KEYS.get(key))}
            return body | {"data": renamed | {k: v for k, v in data.items() if k not in OLD_KEYS}}
        case _:
            return body


def convert_raw(item: msgspec.Raw) -> msgspec.Raw:
    """Do the same for an undecoded object. A malformed one is left for its reader to report."""
    if _CONFIG_MAP.search(item):
        with suppress(*DECODE_ERRORS):
            return msgspec.Raw(msgspec.json.encode(convert_object(msgspec.json.decode(item))))
    return item
