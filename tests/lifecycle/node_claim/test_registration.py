"""Node registration and initialization."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import node
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import MACHINE
from tests.support.lifecycle.scenarios import (
    LAUNCHED,
    get_node,
    get_node_claim,
    launched_env,
    new_node_claim_env,
    registered_env,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.core.meta import OwnerReference
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED, CLAIM_REGISTERED, READY
from unmoor.model.state.observations import Problem, ProblemKind

CUSTOM_TAINT = Taint(key="example.org/mine", value="1", effect="NoSchedule")
STARTUP = Taint(key="example.org/agent", effect="NoExecute")
EPHEMERAL = (
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "node.cloudprovider.kubernetes.io/uninitialized",
)


# Registration


def test_node_is_registered() -> None:
    """Covers T130."""
    env = launched_env(node(is_joined=False))
    env.settle(MACHINE)

    assert get_node_claim(env).is_registered
    assert get_node_claim(env).node_name == "a"
    assert env.metric_total("machines_registered") == env.metric_total("nodes_created") == 1


def test_the_node_claim_owns_its_node() -> None:
    """Covers T131."""
    old = OwnerReference(kind="NodePool", name="default", uid="uid-provisioner-default")
    env = launched_env(node(is_joined=False, owners=(old,)))
    env.settle(MACHINE)
    owners = get_node(env).metadata.owner_references

    assert [(ref.kind, ref.name, ref.block_owner_deletion) for ref in owners] == [
        ("NodeClaim", "m-a", True)
    ]
    assert get_node(env).metadata.finalizers == (names.TERMINATION_FINALIZER,)


def test_node_gets_registered_label() -> None:
    """Covers T132."""
    env = launched_env(node(is_joined=False))
    env.settle(MACHINE)

    assert get_node(env).metadata.labels["karpenter.sh/registered"] == "true"


def test_removed_registered_label_is_restored() -> None:
    """Covers T133."""
    env = registered_env(node())
    kept = {k: v for k, v in get_node(env).metadata.labels.items() if k != names.REGISTERED}
    env.change(get_node(env), metadata__labels=kept)
    env.settle(MACHINE)

    assert get_node(env).metadata.labels == kept | {"karpenter.sh/registered": "true"}


def test_labels_are_copied() -> None:
    """Covers T134."""
    env = launched_env(node(is_joined=False), labels={"team": "shop"})
    env.settle(MACHINE)

    assert get_node(env).metadata.labels["team"] == "shop"


def test_annotations_are_copied() -> None:
    """Covers T135."""
    env = launched_env(node(is_joined=False), annotations={"note": "1", names.LAUNCH_ATTEMPT: "1"})
    env.settle(MACHINE)
    annotations = get_node(env).metadata.annotations

    assert annotations == {"note": "1", names.MANAGED_BY: builders.CLUSTER}


def test_taints_are_merged() -> None:
    """Covers T136."""
    existing = Taint(key=CUSTOM_TAINT.key, value="other", effect=CUSTOM_TAINT.effect)
    other = Taint(key="example.org/two", effect="NoSchedule")
    env = launched_env(node(is_joined=False, taints=(existing,)), taints=(CUSTOM_TAINT, other))
    env.settle(MACHINE)

    assert get_node(env).spec.taints == (existing, other)


@pytest.mark.parametrize(("label", "is_synced"), [("true", False), ("false", True)])
def test_v1_taints_at_registration(label: str, *, is_synced: bool) -> None:
    unregistered = Taint(key=names.UNREGISTERED, effect="NoExecute")
    joined = node(is_joined=False, taints=(unregistered,), labels={names.DO_NOT_SYNC_TAINTS: label})
    env = launched_env(joined, taints=(CUSTOM_TAINT,), startup_taints=(STARTUP,))
    env.settle(MACHINE)

    assert get_node(env).spec.taints == (CUSTOM_TAINT, STARTUP) * is_synced


def test_startup_taints_are_merged() -> None:
    """Covers T137."""
    env = launched_env(node(is_joined=False), startup_taints=(STARTUP,))
    env.settle(MACHINE)

    assert get_node(env).spec.taints == (STARTUP,)


def test_a_removed_startup_taint_does_not_come_back() -> None:
    """Covers T138."""
    env = launched_env(node(is_joined=False), startup_taints=(STARTUP,))
    env.settle(MACHINE)
    env.change(get_node(env), spec__taints=())
    env.run(MACHINE, for_s=5)
    assert get_node(env).spec.taints == ()

    # Not even if the Machine's status does not show the registration yet (N02).
    env.change(get_node_claim(env), status__conditions=LAUNCHED)
    env.settle(MACHINE)
    assert get_node(env).spec.taints == ()
    assert get_node_claim(env).is_registered


def test_multiple_nodes_block_registration() -> None:
    twin = node("b", is_joined=False, provider_id="sim:///a")
    env = launched_env(node(is_joined=False), twin)
    env.settle(MACHINE)
    current = get_node_claim(env).condition(CLAIM_REGISTERED)

    assert current is not None
    assert current.reason == "MultipleNodesFound"
    assert get_node(env).metadata.finalizers == ()


def test_an_empty_provider_id_matches_nothing() -> None:
    """Covers N15."""
    env = new_node_claim_env()
    env.put(node(is_joined=False, provider_id=""))
    env.launch_problems = [Problem(ProblemKind.FAILED, "no")] * 100
    env.run(MACHINE, for_s=5)

    assert get_node(env).metadata.finalizers == ()


# Initialization


def test_a_ready_node_is_initialized() -> None:
    """Covers T139."""
    env = launched_env(node(is_joined=False), requests={"cpu": "1"})
    env.settle(MACHINE)
    current = get_node_claim(env)

    assert ("Initialized", "True") in [
        (condition.type, condition.status) for condition in current.status.conditions
    ]
    assert current.has(READY)
    assert env.metric_total("machines_initialized") == 1


def test_node_gets_initialized_label() -> None:
    """Covers T140."""
    env = launched_env(node(is_joined=False))
    env.settle(MACHINE)

    assert get_node(env).metadata.labels["karpenter.sh/initialized"] == "true"


def not_initialized_reason(env: FakeEnvironment) -> str:
    env.settle(MACHINE)
    current = get_node_claim(env).condition(CLAIM_INITIALIZED)
    assert current is not None
    assert current.status == ("Unknown" if env.view.identity.api is KarpenterApi.V1 else "False")
    return current.reason


@BOTH_KINDS
def test_a_node_that_is_not_ready_is_not_initialized() -> None:
    """Covers T141."""
    env = registered_env(node(is_ready=False, labels={names.INITIALIZED: ""}))

    assert not_initialized_reason(env) == "NodeNotReady"
    assert not get_node(env).is_initialized


@pytest.mark.parametrize("reported", [{}, {"example.org/gpu": "0"}], ids=["absent", "zero"])
def test_missing_resource_blocks_initialization(reported: dict[str, Any]) -> None:
    """Covers T142."""
    env = registered_env(node(allocatable=reported), requests={"example.org/gpu": "1"})

    assert not_initialized_reason(env) == "ResourceNotRegistered"


def test_initialized_once_resource_is_reported() -> None:
    """Covers T143."""
    env = registered_env(node(allocatable={}), requests={"example.org/gpu": "1"})
    assert not_initialized_reason(env) == "ResourceNotRegistered"

    env.change(get_node(env), status__allocatable={"example.org/gpu": "1"})
    env.settle(MACHINE)

    assert get_node_claim(env).is_initialized


def test_startup_taint_blocks_initialization() -> None:
    """Covers T144."""
    env = registered_env(node(taints=(STARTUP,)), startup_taints=(STARTUP,))

    assert not_initialized_reason(env) == "StartupTaintsExist"


def test_initialized_once_startup_taint_is_removed() -> None:
    """Covers T145."""
    env = registered_env(node(taints=(STARTUP,)), startup_taints=(STARTUP,))
    assert not_initialized_reason(env) == "StartupTaintsExist"

    env.change(get_node(env), spec__taints=())
    env.settle(MACHINE)

    assert get_node_claim(env).is_initialized


@pytest.mark.parametrize("key", EPHEMERAL)
def test_ephemeral_taint_blocks_initialization(key: str) -> None:
    """Covers T146."""
    env = registered_env(node(taints=(Taint(key=key, value="true", effect="NoSchedule"),)))

    assert not_initialized_reason(env) == "KnownEphemeralTaintsExist"


@pytest.mark.parametrize("key", EPHEMERAL)
def test_initialized_once_ephemeral_taint_is_removed(key: str) -> None:
    """Covers T147."""
    env = registered_env(node(taints=(Taint(key=key, value="true", effect="NoSchedule"),)))
    assert not_initialized_reason(env) == "KnownEphemeralTaintsExist"

    env.change(get_node(env), spec__taints=())
    env.settle(MACHINE)

    assert get_node_claim(env).is_initialized


def test_the_finalizer_comes_first() -> None:
    """The first step adds the finalizer and does nothing else. Covers T148."""
    env = new_node_claim_env()
    step = env.step(MACHINE, "m-a")

    assert len(step.effects) == 1
    assert get_node_claim(env).metadata.finalizers == ("karpenter.sh/termination",)


def test_a_linked_node_keeps_its_own_annotations_and_taints() -> None:
    env = launched_env(
        node(is_joined=False, finalizers=()),
        annotations={names.LINKED: "sim:///a", "note": "1"},
        taints=(CUSTOM_TAINT,),
        labels={"team": "shop"},
    )
    env.settle(MACHINE)
    current = get_node(env)

    assert current.metadata.annotations == {names.MANAGED_BY: builders.CLUSTER}
    assert current.spec.taints == ()
    assert current.metadata.labels["team"] == "shop"
    assert env.metric_total("nodes_created") == 0


def test_deleting_node_is_not_registered() -> None:
    deleting = node(is_joined=False, deleted_at=builders.NOW, labels={names.NODE_POOL: "default"})
    env = launched_env(
        builders.replace_fields(deleting, metadata__finalizers=("example.org/other",))
    )
    env.run(MACHINE, for_s=5)

    assert get_node(env).metadata.finalizers == ("example.org/other",)


def test_node_lost_before_initialization_is_awaited() -> None:
    env = registered_env(node(is_ready=False))
    env.drop(get_node(env))

    assert not_initialized_reason(env) == "NodeLost"


def test_malformed_quantity_blocks_initialization() -> None:
    env = registered_env(node(), requests={"cpu": "much"})

    assert not_initialized_reason(env) == "ResourceNotRegistered"
