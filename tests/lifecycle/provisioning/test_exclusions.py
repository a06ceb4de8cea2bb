"""NodePools that cannot launch are skipped, and their pods get the reason."""

from collections.abc import Callable
from datetime import timedelta

import pytest

from tests.support import builders
from tests.support.builders import node
from tests.support.engine.states import ZONES, required, term
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import (
    list_node_claims,
    node_pool,
    pending_env,
    pending_pod,
    unschedulable_pods,
)
from tests.support.lifecycle.reconcilers import PROVISIONING
from unmoor.model import names
from unmoor.model.core.taint import Taint
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.steps.effects import Create, Nominate

Hold = Callable[[FakeEnvironment], None]
UID = node_pool("heavy").uid
HEAVY = {"nodeSelector": {names.NODE_POOL: "heavy", names.ZONE: ZONES[0]}}


def exceed_limit(env: FakeEnvironment) -> None:
    env.put(node_pool("heavy", weight=9, limits={"resources": {"cpu": "2"}}, used={"cpu": "3"}))


def add_unready_nodes(env: FakeEnvironment) -> None:
    """The provisioner's last two nodes are still not Ready after twenty minutes."""
    for name in ("a", "b"):
        unready = node(
            name,
            is_joined=False,
            labels={names.NODE_POOL: "heavy"},
            annotations={names.MANAGED_BY: builders.CLUSTER},
            taints=(Taint(key=names.NOT_READY, effect="NoSchedule"),),
            created_at=env.moment.wall - timedelta(minutes=20),
        )
        env.put(unready)


def reject_creates(env: FakeEnvironment) -> None:
    problem = Problem(ProblemKind.FORBIDDEN, "denied by a webhook")
    env.view._observations[QueryKind.CREATION][UID] = Observation(env.moment, None, problem)


HOLDS: dict[Hold, str] = {
    exceed_limit: ("for cpu, NodePool heavy is limited to 2 (spec.limits), 3 already in use"),
    add_unready_nodes: "launches are paused: its last 2 nodes never became ready",
    reject_creates: "the API server rejected its NodeClaims (forbidden): denied by a webhook",
}


@pytest.mark.parametrize("hold", HOLDS)
def test_pods_use_the_next_node_pool_by_weight(hold: Hold) -> None:
    env = pending_env(pending_pod(), node_pool("heavy", weight=9), node_pool("light"))
    hold(env)
    env.run(PROVISIONING, for_s=5)

    assert [node_claim.node_pool_name for node_claim in list_node_claims(env)] == ["light"]
    assert unschedulable_pods(env) == []


@pytest.mark.parametrize("hold", HOLDS)
def test_pod_without_alternative_gets_the_reason(hold: Hold) -> None:
    env = pending_env(pending_pod(spec=HEAVY), node_pool("heavy", weight=9), node_pool("light"))
    hold(env)
    env.run(PROVISIONING, for_s=5)
    [event] = env.events("FailedScheduling")

    assert list_node_claims(env) == []
    assert f"pool heavy is on hold, because {HOLDS[hold]}" in event.message


@pytest.mark.parametrize("hold", HOLDS)
def test_no_nomination_depends_on_a_node_claim_that_is_not_created(
    hold: Hold,
) -> None:
    light = {names.NODE_POOL: "light"}
    affinity = {"podAffinity": required(term(names.ZONE, {"app": "leader"}))}
    pods = [
        pending_pod("leader", labels={"app": "leader"}, spec=HEAVY),
        pending_pod("follower", spec={"affinity": affinity, "nodeSelector": light}),
    ]
    env = pending_env(*pods, node_pool("heavy", weight=9), node_pool("light"))
    hold(env)
    env.run(PROVISIONING, for_s=5)

    assert env.effects_by_type(Create) == env.effects_by_type(Nominate) == []
    assert sorted(unschedulable_pods(env)) == ["follower", "leader"]
