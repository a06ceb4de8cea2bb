"""A pass is not held up by searches for garbage, and no garbage stays for good."""

import gc
import sys
import weakref
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from unmoor.runtime.executor import ThreadExecutor
from unmoor.runtime.garbage_rests import GROWTH, NEVER, GarbageRests

DEFAULT = (700, 10, 10)


class Ring:
    """Something that refers to itself: without a search it stays."""

    def __init__(self) -> None:
        self.itself = self


@pytest.fixture(autouse=True)
def _as_python_begins() -> Iterator[None]:
    before = gc.get_threshold()
    gc.set_threshold(*DEFAULT)
    yield
    gc.set_threshold(*before)
    gc.unfreeze()


def test_in_a_pass_the_new_is_searched_and_never_all() -> None:
    rests, searched = GarbageRests(), []
    gc.callbacks.append(lambda phase, about: searched.append((phase, about["generation"])))
    try:
        with rests.during_pass():
            dropped = [weakref.ref(Ring()) for _ in range(5_000)]
            kept = [Ring() for _ in range(200_000)]  # by itself Python would search all for these
    finally:
        gc.callbacks.pop()

    assert {generation for _, generation in searched} == {0, 1}
    left = sum(one() is not None for one in dropped)
    assert left < 50, "but for those that were in use at a search"
    assert len(kept) <= gc.get_freeze_count()


def test_what_was_set_aside_is_searched_when_there_is_twice_as_much() -> None:
    rests = GarbageRests(aside_least=1)
    with rests.during_pass():
        kept = Ring()
    later = weakref.ref(kept)
    del kept
    gc.collect()
    assert later() is not None  # it is aside

    with rests.during_pass():
        more = [Ring() for _ in range(GROWTH * sys.getallocatedblocks())]

    assert later() is None
    assert all(one.itself is one for one in more)


def test_a_pass_that_fails_leaves_the_search_as_it_was() -> None:
    def fail() -> None:
        with GarbageRests().during_pass():
            assert gc.get_threshold() == (*DEFAULT[:2], NEVER)
            raise ZeroDivisionError("a bug")

    with pytest.raises(ZeroDivisionError, match="a bug"):
        fail()
    assert gc.get_threshold() == DEFAULT


async def test_passes_on_a_thread_rest() -> None:
    executor = ThreadExecutor(rests=GarbageRests())

    assert (await executor.run(gc.get_threshold))[2] == NEVER
    assert gc.get_threshold() == DEFAULT


def test_overlapping_passes_restore_the_thresholds_when_the_last_ends():
    rests = GarbageRests()
    first, second = rests.during_pass(), rests.during_pass()

    with ExitStack() as later:
        with first:
            later.enter_context(second)
        assert gc.get_threshold()[2] == NEVER

    assert gc.get_threshold() == DEFAULT


def test_garbage_does_not_grow_while_a_long_pass_overlaps_the_others():
    rests = GarbageRests(aside_least=1)
    with rests.during_pass():
        with rests.during_pass():
            ring = Ring()
        garbage = weakref.ref(ring)
        del ring
        with rests.during_pass():
            kept = [[] for _ in range(GROWTH * sys.getallocatedblocks())]

        assert kept
        assert garbage() is None
