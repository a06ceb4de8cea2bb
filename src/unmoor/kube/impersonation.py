"""Impersonation headers."""

from __future__ import annotations

import string

import msgspec

_HEADER_NAME_CHARS = frozenset(string.ascii_letters + string.digits + "!#$&'*+-.^_`|~")
"""Characters allowed in a header name, except "%", which is the escape character."""


class Impersonation(msgspec.Struct, frozen=True, kw_only=True):
    """The user to impersonate."""

    user: str
    uid: str = ""
    groups: tuple[str, ...] = ()
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()

    def headers(self) -> list[tuple[str, str]]:
        """Return the Impersonate-* headers, one per group and per extra value."""
        headers = [("Impersonate-User", self.user)]
        if self.uid:
            headers.append(("Impersonate-Uid", self.uid))
        headers += [("Impersonate-Group", group) for group in self.groups]
        for name, values in self.extra:
            headers += [
                (f"Impersonate-Extra-{_escape_header_name(name)}", value) for value in values
            ]
        return headers


def _escape_header_name(name: str) -> str:
    return "".join(
        char if char in _HEADER_NAME_CHARS else "".join(f"%{byte:02X}" for byte in char.encode())
        for char in name
    )
