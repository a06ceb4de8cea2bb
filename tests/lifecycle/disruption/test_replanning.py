"""A consolidation command that becomes invalid is planned again before it is cancelled."""

import pytest

from tests.support.lifecycle.consolidation import candidate_names, make_env
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    VALIDATION_S,
    created_bodies,
    deleted_nodes,
    first_command,
    is_uncordoned,
    register_replacement_node,
)
from tests.support.policy.priced_cluster import LARGE, SMALL, node, pod
from tests.support.sim.partial_drains import add_three_nodes, start_command
from tests.support.sim.simulated_cluster import BESIDE_MODEL, STANDALONE, with_cluster
from unmoor.analysis.diagnosis.disruption import explain_disruption
from unmoor.app.observability.log_messages import format_outcome
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase
from unmoor.policy.commands.replanning import MAX_REPLANS
from unmoor.runtime.trace import EffectOutcome
from unmoor.steps.effects import Patch

EVENT = "DeprovisioningReplanned"
FULL, FREE = "1800m", "100m"


def start_and_change(before, after):
    """Start a command for the large node "a", and then change how much of "b" is in use."""

    def filler(cpu):
        return pod("api-1", "b", cpu, annotations={names.DO_NOT_DISRUPT: "true"})

    env = make_env(
        node("a", LARGE), node("b", SMALL), pod("web-1", "a"), filler(before), nodes="ab"
    )
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    assert first_command(env).spec.action == ("replace" if before == FULL else "delete")
    env.put(filler(after))
    return env


def start_and_fill_one_node():
    """Start to merge two nodes. Then a pod grows, so that it is best to keep its node."""
    pods = (pod("web-1", "a", "100m"), pod("api-1", "b", "100m"))
    env = make_env(node("a", LARGE), node("b", LARGE), *pods, nodes="ab")
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    assert candidate_names(env) == ["a", "b"]
    env.put(pod("api-1", "b", f"{LARGE.allocatable['cpu'] - 500}m"))
    return env


def is_spec_patch(effect):
    return isinstance(effect, Patch) and effect.ref.kind == "Disruption" and not effect.subresource


def test_a_replacement_that_is_no_longer_needed_is_not_launched():
    env = start_and_change(FULL, FREE)

    env.run(*RECONCILERS, for_s=8)

    spec = first_command(env).spec
    assert (spec.action, spec.replacement_summary, spec.saving_per_hour) == ("delete", "", "1.6")
    assert spec.moves == {"node/b": ("shop/web-1",)}
    assert (deleted_nodes(env), created_bodies(env, "NodeClaim")) == (["a"], [])
    [event] = env.events(EVENT)
    assert "0 new nodes, not 1; the new plan is consolidation/delete of a" in event.message


@pytest.mark.parametrize("crash", ["", "fails", "loses_response"])
def test_a_deletion_that_has_lost_its_room_launches_one_node_even_after_a_restart(crash):
    env = start_and_change(FREE, FULL)
    if crash:
        setattr(env, crash, is_spec_patch)
        env.run(*RECONCILERS, for_s=6)
        assert any(map(is_spec_patch, env.effects))
        setattr(env, crash, lambda _: False)
        env.restart()

    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)
    assert deleted_nodes(env) == []
    register_replacement_node(env)
    env.run(*RECONCILERS, for_s=60)

    command = first_command(env)
    assert (command.replans, len(command.status.launched)) == (1, 1)
    assert deleted_nodes(env)[0] == "a"
    assert len(created_bodies(env, "NodeClaim")) == 1


@pytest.mark.parametrize("delay_s", [0, 90], ids=["on time", "after a slow validation"])
def test_a_node_that_the_new_plan_keeps_is_uncordoned_and_takes_pods(delay_s):
    env = start_and_fill_one_node()
    env.wait(delay_s)

    env.run(*RECONCILERS, for_s=8)

    assert first_command(env).spec.moves == {"node/b": ("shop/web-1",)}
    assert is_uncordoned(env, "b")
    assert deleted_nodes(env) == ["a"]


def test_nothing_is_deleted_if_that_node_cannot_be_uncordoned():
    env = start_and_fill_one_node()
    env.refuses = lambda effect: effect.ref.name == "b"
    name = first_command(env).name

    env.run(*RECONCILERS, for_s=env.view.settings.timing.rejected_write_timeout_s + 10)

    assert "node b cannot be uncordoned" in env.view.disruption(name).status.message
    assert deleted_nodes(env) == []


def annotate(key, value):
    return lambda env: env.change(first_command(env), metadata__annotations={key: value})


OBSTACLES = {
    "reviewed plan": annotate(names.PLAN, "digest"),
    "planned too often": annotate(names.REPLANS, str(MAX_REPLANS)),
    "apply only": lambda env: setattr(env.view, "settings", Settings(apply_only=True)),
    "outdated role": lambda env: setattr(env, "refuses", is_spec_patch),
    "no saving": lambda env: env.put(pod("web-1", "a", f"{LARGE.allocatable['cpu'] - 500}m")),
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_a_command_that_cannot_change_is_cancelled(obstacle):
    env = start_and_change(FREE, FULL)
    planned = first_command(env)
    OBSTACLES[obstacle](env)

    env.run(*RECONCILERS, for_s=12)

    command = env.view.disruption(planned.name)
    assert (command.phase, command.spec) == (DisruptionPhase.CANCELLED, planned.spec)
    assert (deleted_nodes(env), created_bodies(env, "NodeClaim")) == ([], [])


@pytest.mark.slow
@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_the_whole_controller_replans_a_partial_drain_that_has_lost_its_room(cluster):
    await add_three_nodes(cluster)
    await start_command(cluster)
    cluster.configure(unmoor__applyOnly="false")
    cluster.deploy("filler", cpu="1300m", nodeName=cluster.node_names["other"])

    await cluster.until(lambda: cluster.last_command.is_finished)

    assert cluster.last_command.phase == "Succeeded", cluster.last_command.status.message
    assert len(cluster.last_command.status.launched) == 1
    assert len(cluster.list_events(EVENT)) == 1


def test_the_log_and_explain_show_a_new_plan():
    env = start_and_change(FREE, FULL)
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)

    [patch] = filter(is_spec_patch, env.effects)
    [(level, message, _)] = format_outcome(EffectOutcome(patch))
    assert (level, message) == ("info", "planned disruption again")
    assert (
        explain_disruption(env.view, env.moment, first_command(env)).facts["replanned"] == "1 time"
    )
