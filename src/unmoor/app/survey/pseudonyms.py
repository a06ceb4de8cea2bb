"""Order-preserving pseudonyms."""

from __future__ import annotations

import re
import uuid
from ipaddress import IPv4Address
from string import ascii_lowercase, digits

_WORD = re.compile(r"[^-./:,= ]+")
_ALPHABET = digits + ascii_lowercase
_PIVOT = "replacement"
"""The name of a plan's new nodes. Every word keeps its sort position relative to it."""
_FIRST_ADDRESS = IPv4Address("198.18.0.1")
"""In the range that RFC 2544 reserves for tests."""


class Pseudonyms:
    """Pseudonyms that preserve sort order, since decisions break ties by name.

    Names are replaced word by word, so composed names (``namespace/name``, an ephemeral PVC) still
    match. A pseudonym is the word's rank among all words, so hashing guesses cannot reverse it.

    Works in two passes: until :meth:`assign`, each method records its input and returns it
    unchanged.
    """

    def __init__(self) -> None:
        """Start the first pass."""
        self._names: dict[str, str] = {}
        self._uids: dict[str, str] = {}
        self._addresses: dict[str, str] = {}
        self._is_assigned = False

    def name(self, text: str) -> str:
        """Return the pseudonym of any text."""
        return self._look_up(self._names, text)

    def uid(self, text: str) -> str:
        """Return a UUID for a uid."""
        return self._look_up(self._uids, text)

    def address(self, text: str) -> str:
        """Return a substitute IP address; wildcard addresses are kept."""
        return text if text in {"0.0.0.0", "::"} else self._look_up(self._addresses, text)  # noqa: S104

    def _look_up(self, table: dict[str, str], text: str) -> str:
        if not text:
            return text
        return table[text] if self._is_assigned else table.setdefault(text, text)

    def assign(self) -> None:
        """End the first pass. From now on, an unrecorded input raises KeyError."""
        words = sorted({word for text in self._names for word in _WORD.findall(text)})
        width = len(_to_base36(len(words)))
        ranks = {
            word: ("n" if word < _PIVOT else "s") + _to_base36(rank).zfill(width)
            for rank, word in enumerate(words)
        }
        self._names = {text: _WORD.sub(lambda word: ranks[word[0]], text) for text in self._names}
        for rank, text in enumerate(sorted(self._uids), start=1):
            self._uids[text] = str(uuid.UUID(int=rank << 96, version=4))
        for rank, text in enumerate(sorted(self._addresses)):
            self._addresses[text] = str(_FIRST_ADDRESS + rank)
        self._is_assigned = True


def _to_base36(number: int) -> str:
    quotient, digit = divmod(number, len(_ALPHABET))
    return (_to_base36(quotient) if quotient else "") + _ALPHABET[digit]
