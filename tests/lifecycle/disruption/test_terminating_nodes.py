"""A command does not evict a pod that could land on a node whose instance is terminating."""

import pytest

from tests.support import builders
from tests.support.lifecycle.consolidation import small_nodes_env
from tests.support.lifecycle.reconcilers import DISRUPTION
from tests.support.lifecycle.replacements import VALIDATION_S, first_command
from tests.support.policy.priced_cluster import pod
from unmoor.model import names
from unmoor.model.core.taint import CORDON, Taint, Toleration
from unmoor.model.disruption import DisruptionPhase
from unmoor.policy.commands.terminating_nodes import MAX_WAIT_S

TOLERATION = Toleration(key=names.UNSCHEDULABLE, operator="Exists")


def start_command(tolerations=(TOLERATION,), taints=(), age_s=0):
    pods = (pod("web-1", "a", "100m"), pod("api-1", "b", "100m"))
    env = small_nodes_env(
        "ab", *(builders.replace_fields(p, spec__tolerations=tolerations) for p in pods)
    )
    env.put(builders.node("old", taints=(CORDON, *taints), deleted_at=env.moment.wall))
    terminate(env, age_s)
    env.run(DISRUPTION, for_s=VALIDATION_S + 10)
    return env


def terminate(env, age_s=0):
    since = env.moment.plus(-age_s)
    conditions = (builders.condition("InstanceTerminating", since=since),)
    env.put(builders.node_claim("m-old", conditions=conditions, deleted_at=since))


def test_command_waits_until_the_node_is_removed():
    env = start_command()
    assert first_command(env).phase is DisruptionPhase.PENDING
    env.drop(env.view.node("old"))
    env.run(DISRUPTION, for_s=10)
    assert first_command(env).phase is DisruptionPhase.DELETING


def test_later_terminations_do_not_extend_the_wait():
    env = start_command()
    env.wait(MAX_WAIT_S)
    terminate(env)
    env.run(DISRUPTION, for_s=10)
    assert first_command(env).phase is DisruptionPhase.DELETING


@pytest.mark.parametrize(
    "case",
    [
        {"tolerations": ()},
        {"taints": (Taint(key="dedicated", effect="NoSchedule"),)},
        {"age_s": MAX_WAIT_S},
    ],
)
def test_command_does_not_wait_for_an_untolerated_or_slow_node(case):
    assert first_command(start_command(**case)).phase is DisruptionPhase.DELETING
