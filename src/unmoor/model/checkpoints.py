"""Marks the places at which the runtime may pause a long pass.

Threads share the interpreter equally, so a running search doubles the time from a spot warning to
its launch. Python cannot suspend a thread from outside, so the inner loops of a search call
``checkpoint``. That never changes a result. It must not be called while a lock is held.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_HANDLER = ContextVar[Callable[[], None] | None]("checkpoint handler", default=None)


def checkpoint() -> None:
    if (handler := _HANDLER.get()) is not None:
        handler()


@contextmanager
def handling(handler: Callable[[], None]) -> Iterator[None]:
    """Call ``handler`` at each checkpoint that this thread reaches in the block."""
    token = _HANDLER.set(handler)
    try:
        yield
    finally:
        _HANDLER.reset(token)
