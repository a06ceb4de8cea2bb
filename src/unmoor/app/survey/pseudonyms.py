"""Order-preserving pseudonyms: decisions break ties by name, so the order must survive.

A name is replaced word by word, separators kept, so that names made of names still fit together
(a pod's ephemeral claim, ``namespace/name``). A pseudonym is the word's rank among all words, so
it cannot be reversed by hashing guesses.

Must not: know where a text stands (``anonymising``).
"""

from __future__ import annotations

import re
import uuid
from ipaddress import IPv4Address
from string import ascii_lowercase, digits

_WORD = re.compile(r"[^-./:,= ]+")
_ALPHABET = digits + ascii_lowercase
_PIVOT = "replacement"
"""What a plan calls its new nodes: every word stays on its side of this one."""
_FIRST_ADDRESS = IPv4Address("198.18.0.1")
"""Of the range that RFC 2544 reserves for tests."""


class Pseudonyms:
    """Used in two passes: until :meth:`assign`, each method notes its text and returns it."""

    def __init__(self) -> None:
        """Start the first pass."""
        self._names: dict[str, str] = {}
        self._uids: dict[str, str] = {}
        self._addresses: dict[str, str] = {}
        self._is_assigned = False

    def name(self, text: str) -> str:
        """Return the pseudonym of any text."""
        return self._of(self._names, text)

    def uid(self, text: str) -> str:
        """Return a UUID for a uid."""
        return self._of(self._uids, text)

    def address(self, text: str) -> str:
        """Return an IP address for one; the wildcards stay."""
        return text if text in {"0.0.0.0", "::"} else self._of(self._addresses, text)  # noqa: S104

    def _of(self, table: dict[str, str], text: str) -> str:
        if not text:
            return text
        return table[text] if self._is_assigned else table.setdefault(text, text)

    def assign(self) -> None:
        """End the first pass; a text that was not noted raises KeyError from now on."""
        words = sorted({word for text in self._names for word in _WORD.findall(text)})
        width = len(_numeral(len(words)))
        ranks = {
            word: ("n" if word < _PIVOT else "s") + _numeral(rank).zfill(width)
            for rank, word in enumerate(words)
        }
        self._names = {text: _WORD.sub(lambda word: ranks[word[0]], text) for text in self._names}
        for rank, text in enumerate(sorted(self._uids), start=1):
            self._uids[text] = str(uuid.UUID(int=rank << 96, version=4))
        for rank, text in enumerate(sorted(self._addresses)):
            self._addresses[text] = str(_FIRST_ADDRESS + rank)
        self._is_assigned = True


def _numeral(number: int) -> str:
    rest, digit = divmod(number, len(_ALPHABET))
    return (_numeral(rest) if rest else "") + _ALPHABET[digit]
