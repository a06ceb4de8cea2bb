"""Which changes end the wait of the upkeep and of a command."""

import pytest

from tests.support.builders import (
    NOW,
    disruption,
    make_view,
    moment,
    node,
    node_claim,
    node_pool,
    pod,
    replace_fields,
)
from unmoor.lifecycle.disruption.due import DueParts
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import with_meta
from unmoor.model.disruption import DisruptionPhase, ReplacementSpec
from unmoor.model.kinds import object_ref
from unmoor.steps.effects import Delete, MetricSample
from unmoor.steps.step import Step

COMMAND = replace_fields(disruption(), spec__replacements=(ReplacementSpec(name="m-new"),))
CLUSTER = (node_pool(), COMMAND, node("a"), node("b"), node_claim("m-b"), pod("web-1", on="b"))
PAUSED = {names.PAUSED: "true"}
BOTH = ["upkeep", "command"]


def list_repeated(*changed, after_s=1, step=Step(), settings=Settings()):
    """Return the parts that run again in a second reconcile."""
    first, ran = DueParts(make_view(*CLUSTER), {}, moment()), []
    first.run_upkeep(Step)
    first.run_command(COMMAND, lambda: step)
    objects = {obj.uid: obj for obj in (*CLUSTER, *changed)}.values()
    second = DueParts(make_view(*objects, settings=settings), first.runs, moment(after_s))
    second.run_upkeep(lambda: ran.append("upkeep") or Step())
    second.run_command(COMMAND, lambda: ran.append("command") or Step())
    return ran


CHANGES = {
    "a healthy pod": (pod("web-2", on="b"), []),
    "another node": (node("c"), []),
    "its node": (node("a", is_cordoned=True), ["command"]),
    "its replacement": (node_claim("m-new"), ["command"]),
    "a stale mark": (node("b", disruption="gone"), ["upkeep"]),
    "a phase": (replace_fields(COMMAND, status__phase=DisruptionPhase.LAUNCHING), BOTH),
    "a paused pool": (with_meta(node_pool(), annotations=PAUSED), BOTH),
    "a paused node": (node("b", annotations=PAUSED), BOTH),
    "an interrupted node": (node("b", deleted_at=NOW), BOTH),
    "an interrupted claim": (with_meta(node_claim("m-b"), deletion_timestamp=NOW), BOTH),
    "a failing node": (node("b", is_ready=False), BOTH),
    "a failing pod": (pod("web-1", on="b", is_ready=False), BOTH),
}


@pytest.mark.parametrize(("changed", "parts"), CHANGES.values(), ids=CHANGES)
def test_a_part_runs_as_soon_as_its_inputs_change(changed, parts):
    assert list_repeated(changed) == parts


def test_all_parts_run_when_the_cluster_is_paused():
    assert list_repeated(settings=Settings(paused="true")) == BOTH


@pytest.mark.parametrize(
    ("wake_s", "after_s", "parts"),
    [(2, 1, []), (2, 2, ["command"]), (60, 5, ["command"]), (60, 10, BOTH)],
)
def test_no_part_is_skipped_for_long(wake_s, after_s, parts):
    assert list_repeated(after_s=after_s, step=Step(wake_at=moment(wake_s).mono)) == parts


def test_a_part_that_wrote_runs_again_since_the_write_may_have_failed():
    assert list_repeated(step=Step((Delete(ref=object_ref(COMMAND), cause=""),))) == ["command"]


def test_a_skipped_part_keeps_its_memory_and_counts_nothing_twice():
    view = make_view(*CLUSTER)
    first = DueParts(view, {}, moment())
    first.run_command(COMMAND, lambda: Step(memory="kept", metrics=(MetricSample("counter"),)))

    skipped = DueParts(view, first.runs, moment(1)).run_command(COMMAND, Step)

    assert skipped == Step(memory="kept", wake_at=moment(5).mono)
