"""Shared setup for the disruption observe mode tests."""

from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import combine_disruption
from unmoor.runtime.reconcile.registry import OBSERVE_MODE_RECONCILERS
from unmoor.steps.effects import (
    AnyEffect,
    AssumeConditions,
    Create,
    Delete,
    Observe,
    Patch,
    Publish,
    RecordRanks,
)

STEPS = {reconciler.name: reconciler.step for reconciler in OBSERVE_MODE_RECONCILERS}
STEPS["deprovisioning"] = combine_disruption(STEPS["disruption-commands"], STEPS["deprovisioning"])


def cluster_writes(env: FakeEnvironment) -> list[str]:
    """The effects that write to nodes, pods, Machines or the cloud."""
    return [str(effect) for effect in env.effects if _is_write(effect)]


def _is_write(effect: AnyEffect) -> bool:
    match effect:
        case Observe() | Publish() | AssumeConditions() | RecordRanks():
            return False
        case Create() | Patch() | Delete():
            return effect.ref.kind != "Disruption"
        case _:
            return True
