"""Full collections stay out of passes, and frozen garbage is eventually collected."""

import gc
import subprocess
import sys
import weakref
from collections.abc import Iterator
from contextlib import ExitStack
from textwrap import dedent

import pytest

from unmoor.runtime.gc_tuning import DISABLED_THRESHOLD, GROWTH_FACTOR, GcTuner
from unmoor.runtime.reconcile.executor import ThreadExecutor

DEFAULT = (700, 10, 10)


class Cycle:
    """A reference cycle, which only the cyclic collector frees."""

    def __init__(self) -> None:
        self.itself = self


@pytest.fixture(autouse=True)
def _default_gc_thresholds() -> Iterator[None]:
    before = gc.get_threshold()
    gc.set_threshold(*DEFAULT)
    yield
    gc.set_threshold(*before)
    gc.unfreeze()


class Heap:
    """Only counts blocks. Doubling the real heap takes gigabytes after thousands of other tests."""

    blocks = 1000

    def double(self) -> None:
        self.blocks = GROWTH_FACTOR * self.blocks + 1


def test_only_young_generations_are_collected_during_a_pass() -> None:
    tuner, collections = GcTuner(), []
    gc.callbacks.append(lambda phase, info: collections.append((phase, info["generation"])))
    try:
        with tuner.during_pass():
            dropped = [weakref.ref(Cycle()) for _ in range(5_000)]
            kept = [Cycle() for _ in range(200_000)]  # enough to trigger a full collection
    finally:
        gc.callbacks.pop()

    assert {generation for _, generation in collections} == {0, 1}
    alive = sum(item() is not None for item in dropped)
    assert alive < 50, "except those in use during a collection"
    assert len(kept) <= gc.get_freeze_count()


def test_frozen_objects_are_collected_when_the_heap_doubles() -> None:
    heap = Heap()
    tuner = GcTuner(min_frozen=1, count_blocks=lambda: heap.blocks)
    with tuner.during_pass():
        kept = Cycle()
    weak = weakref.ref(kept)
    del kept
    gc.collect()
    assert weak() is not None  # it is frozen

    with tuner.during_pass():
        pass
    assert weak() is not None

    with tuner.during_pass():
        heap.double()

    assert weak() is None


def test_failed_pass_restores_the_thresholds() -> None:
    def fail() -> None:
        with GcTuner().during_pass():
            assert gc.get_threshold() == (*DEFAULT[:2], DISABLED_THRESHOLD)
            raise ZeroDivisionError("a bug")

    with pytest.raises(ZeroDivisionError, match="a bug"):
        fail()
    assert gc.get_threshold() == DEFAULT


async def test_thread_executor_applies_the_gc_tuner() -> None:
    executor = ThreadExecutor(gc_tuner=GcTuner())

    assert (await executor.run(gc.get_threshold))[2] == DISABLED_THRESHOLD
    assert gc.get_threshold() == DEFAULT


def test_overlapping_passes_restore_the_thresholds_when_the_last_ends():
    tuner = GcTuner()
    first, second = tuner.during_pass(), tuner.during_pass()

    with ExitStack() as stack:
        with first:
            stack.enter_context(second)
        assert gc.get_threshold()[2] == DISABLED_THRESHOLD

    assert gc.get_threshold() == DEFAULT


def test_garbage_does_not_grow_while_a_long_pass_overlaps_the_others():
    heap = Heap()
    tuner = GcTuner(min_frozen=1, count_blocks=lambda: heap.blocks)
    with tuner.during_pass():
        with tuner.during_pass():
            cycle = Cycle()
        garbage = weakref.ref(cycle)
        del cycle
        with tuner.during_pass():
            heap.double()

        assert garbage() is None


def test_the_real_heap_is_counted_by_default():
    """A new process has a small heap, which is cheap to double."""
    script = """
        import sys, weakref
        from unmoor.runtime.gc_tuning import GROWTH_FACTOR, GcTuner

        class Cycle:
            pass

        tuner = GcTuner(min_frozen=1)
        with tuner.during_pass():
            cycle = Cycle()
            cycle.itself = cycle
        garbage = weakref.ref(cycle)
        del cycle
        for count in (0, GROWTH_FACTOR * sys.getallocatedblocks()):
            with tuner.during_pass():
                kept = [Cycle() for _ in range(count)]
            print("collected" if garbage() is None else "frozen")
    """

    output = subprocess.check_output([sys.executable, "-c", dedent(script)], text=True)

    assert output.split() == ["frozen", "collected"]
