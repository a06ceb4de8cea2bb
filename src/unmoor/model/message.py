"""A message for users, kept in its parts so that no report has to take a text apart.

An event or a log line shows the whole message. A headline shows only the cause, and a table gives
the remedy a line of its own.
"""

import re

import msgspec


class Message(msgspec.Struct, frozen=True, gc=False):
    """The parts are clauses, which read as ``cause; detail; remedy; note``."""

    cause: str
    """What is wrong, in a clause that can stand alone."""
    remedy: str = ""
    detail: str = ""
    """Further facts about the cause."""
    note: str = ""
    """A closing remark, such as the deadline of a wait."""

    def __str__(self) -> str:
        return join_clauses(self.cause, self.detail, self.remedy, self.note)

    def after(self, lead_in: str) -> Message:
        """Return the message with ``lead_in`` at the start of its cause."""
        return msgspec.structs.replace(self, cause=lead_in + self.cause)


def mentions(text: str, name: str) -> bool:
    """Return whether the text has the name as a whole word.

    This only keeps a report from saying a name twice. Nothing else may depend on it.
    """
    return re.search(rf"(?<![\w./-]){re.escape(name)}(?!\.?[\w-])", text) is not None


def join_clauses(*clauses: str | None) -> str:
    """Join the clauses that are not empty."""
    return "; ".join(filter(None, clauses))
