"""Capacity on a command's replacements is reserved for the pods that it will evict."""

import pytest

from tests.support import builders
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import pending_pod
from tests.support.lifecycle.reconcilers import PROVISIONING
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    VALIDATION_S,
    created_bodies,
    last_command,
    register_replacement_node,
    replacement,
    underutilized_env,
)
from tests.support.policy.priced_cluster import MEDIUM, node, pod
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import PODS
from unmoor.model.state.observations import QueryKind
from unmoor.policy.provisioning.reservations import Reservations, find_pending_moves

ALL = (PROVISIONING, *RECONCILERS)


def launching() -> FakeEnvironment:
    env = underutilized_env()
    env.run(*ALL, for_s=VALIDATION_S + 4)
    assert last_command(env).phase is DisruptionPhase.LAUNCHING
    return env


def created_names(env: FakeEnvironment) -> list[str]:
    """The names of the created Machines, in order."""
    return [str(body["metadata"]["name"]) for body in created_bodies(env, "NodeClaim")]


def reserved_pods(env: FakeEnvironment) -> list[str]:
    return [name for _, name in Reservations.from_view(env.view, env.moment).pods]


def nominated_pods(env: FakeEnvironment, name: str) -> tuple[str, ...]:
    observation = env.view.observation(QueryKind.NOMINATION, f"nodeclaim/{name}")
    return () if observation is None else tuple(pod for _, pod in observation.result or ())


def test_no_node_claim_is_created_for_pods_with_a_replacement() -> None:
    env = launching()

    assert created_names(env) == [last_command(env).spec.replacements[0].name]


def test_nothing_is_reserved_for_a_daemon_pod() -> None:
    env = launching()

    env.put(builders.daemon_pod(on=last_command(env).nodes[0].name))

    moves = find_pending_moves(env.view, [last_command(env)])
    assert [pod.name for pod in moves.pods] == reserved_pods(env) == ["web-1"]


def test_pending_pod_gets_another_node_claim_if_replacement_is_full() -> None:
    env = launching()
    env.put(pending_pod("other-1", cpu="3"))
    env.run(*ALL, for_s=5)

    first, second = created_names(env)
    assert first == last_command(env).spec.replacements[0].name
    assert nominated_pods(env, first) == ("web-1",)
    assert nominated_pods(env, second) == ("other-1",)


# T035
def test_pending_pod_may_share_the_replacement() -> None:
    env = launching()
    env.put(pending_pod("other-1", cpu="500m"))
    env.run(*ALL, for_s=5)

    [first] = created_names(env)
    assert sorted(nominated_pods(env, first)) == ["other-1", "web-1"]


def test_nothing_is_reserved_before_replacement_is_created() -> None:
    env = underutilized_env()
    env.fails = lambda effect: "NodeClaim" in str(effect)
    env.run(*ALL, for_s=VALIDATION_S + 4)
    env.fails = lambda _: False
    env.put(pending_pod("other-1", cpu="3"))
    env.run(PROVISIONING, for_s=5)

    [effect] = created_bodies(env, "NodeClaim")[-1:]
    assert effect["metadata"]["name"] != last_command(env).spec.replacements[0].name


def test_pod_that_no_longer_fits_loses_its_reservation() -> None:
    env = launching()
    env.put(pod("web-1", "a", "30"))
    env.put(pending_pod("other-1", cpu="3"))
    env.run(PROVISIONING, for_s=5)

    [first] = created_names(env)
    assert nominated_pods(env, first) == ("other-1",)


@pytest.mark.parametrize("cpu", ["30", "40"], ids=["fits-elsewhere", "fits-nowhere"])
def test_pod_without_its_reservation_counts_where_it_runs(cpu: str) -> None:
    """web-1 still runs in zone 1, so its sibling must go to zone 2."""
    spread = {
        "maxSkew": 1,
        "topologyKey": names.ZONE,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }
    env = launching()
    for obj in (*node("b", MEDIUM), *node("c", labels={names.ZONE: "test-zone-2"})):
        env.put(obj)
    env.put(pod("web-1", "a", cpu))
    env.put(pending_pod("web-2", spec={"topologySpreadConstraints": [spread]}))
    env.run(PROVISIONING, for_s=5)

    nominations = env.view.observations(QueryKind.NOMINATION)
    assert {target: seen.result for target, seen in nominations} == {"node/c": (("shop", "web-2"),)}


@pytest.mark.parametrize(("when", "kept"), [("DoNotSchedule", ()), ("ScheduleAnyway", ("web-1",))])
def test_pods_that_must_spread_lose_their_reservations_together(when, kept):
    spread = {
        "maxSkew": 5,
        "topologyKey": names.ZONE,
        "whenUnsatisfiable": when,
        "labelSelector": {"matchLabels": {"app": "web"}},
    }
    constraints = pending_pod("any", spec={"topologySpreadConstraints": [spread]}).spec
    env = launching()
    [name] = created_names(env)
    env.change(last_command(env), spec__moves={f"machine/{name}": ("shop/web-1", "shop/web-2")})
    for moved in (pod("web-1", "a", "100m"), pod("web-2", "a", "30")):
        spreads = constraints.topology_spread_constraints
        env.put(builders.replace_fields(moved, spec__topology_spread_constraints=spreads))
    env.put(pending_pod("other-1", cpu="100m"))
    env.run(PROVISIONING, for_s=5)

    assert sorted(nominated_pods(env, name)) == ["other-1", *kept]


def test_no_node_claim_is_created_when_candidates_are_deleted() -> None:
    env = launching()
    register_replacement_node(env)
    env.run(*ALL, for_s=10)

    assert len(created_names(env)) == 1
    assert reserved_pods(env) == []


def test_terminating_or_rescheduled_pod_has_no_reservation() -> None:
    env = launching()
    assert reserved_pods(env) == ["web-1"]

    moved_pod = env.view.get(PODS, "web-1", "shop")
    env.change(moved_pod, metadata__deletion_timestamp=builders.NOW)
    assert reserved_pods(env) == []
    env.put(pod("web-1", "elsewhere"))
    assert reserved_pods(env) == []


def test_reservation_moves_to_registered_node() -> None:
    env = launching()
    register_replacement_node(env, is_ready=False)
    env.put(pending_pod("other-1", cpu="3500m"))
    env.run(*ALL, for_s=5)

    node_claim = replacement(env)
    assert node_claim is not None
    assert len(created_names(env)) == 2
    assert nominated_pods(env, created_names(env)[1]) == ("other-1",)


def test_pod_tolerating_cordon_is_not_nominated_to_a_candidate() -> None:
    """A nomination would block the node's deletion."""
    env = launching()
    env.put(pending_pod("agent-1", cpu="31500m", spec={"tolerations": [{"operator": "Exists"}]}))
    env.run(*ALL, for_s=5)

    assert env.view.observation(QueryKind.NOMINATION, "node/a") is None
    register_replacement_node(env)
    env.run(*ALL, for_s=40)
    assert last_command(env).phase is DisruptionPhase.SUCCEEDED
