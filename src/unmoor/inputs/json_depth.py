"""Finds JSON that is nested too deeply for the code that copies, prunes or merges it.

Only the size of the stack limits the decoder, so it accepts nesting beyond the recursion limit.
"""

import re
from itertools import accumulate

from unmoor.inputs.files import MAX_DEPTH

_ALL_BUT_BRACKETS = re.compile(rb'(?:"(?:[^"\\]++|\\.)*+"|[^"\[\]{}]++)++')


def is_too_deep(text: bytes) -> bool:
    """``text`` must be valid JSON."""
    if text.count(b"{") + text.count(b"[") <= MAX_DEPTH:
        return False
    steps = (1 if bracket in b"[{" else -1 for bracket in _ALL_BUT_BRACKETS.sub(b"", text))
    return max(accumulate(steps), default=0) > MAX_DEPTH
