"""A Provisioner reports requirements that no instance type meets."""

from typing import Any

from tests.support.builders import provisioner, replace_fields
from tests.support.engine.states import instance_type
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.node_pool_status import active_condition, get_node_pool
from tests.support.lifecycle.reconcilers import PROVISIONER
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.state.observations import Observation, QueryKind

DEFAULT_LABELS = {names.INSTANCE_CATEGORY: "m", names.INSTANCE_GENERATION: "6"}
"""Labels that meet a provisioner's default requirements."""


def make_env(*node_pools: NodePool) -> FakeEnvironment:
    env = FakeEnvironment(*node_pools)
    env.settle(PROVISIONER)
    return env


def in_zone(zone: str) -> dict[str, Any]:
    requirement = NodeSelectorRequirement(key=names.ZONE, operator="In", values=(zone,))
    return {"spec__requirements": (requirement,)}


def set_instance_types(env: FakeEnvironment, *types: InstanceType) -> None:
    observation = Observation(env.moment, result=types)
    env.view._observations[QueryKind.INSTANCE_TYPES][env.view.identity.scheme] = observation


def test_unsatisfiable_requirement_is_named() -> None:
    """Only once the instance types are known. Insufficient capacity does not count."""
    env = make_env(replace_fields(provisioner(), **in_zone("us-east-1x")), provisioner("good"))
    assert active_condition(env).status == "True"
    set_instance_types(env, instance_type("small", labels=DEFAULT_LABELS))
    env.run(PROVISIONER, for_s=60, tick_s=10)

    prefix = f"spec.requirements: no offering matches {names.ZONE} In [us-east-1x]; options: "
    assert (active_condition(env).status, active_condition(env).reason) == (
        "False",
        "NothingOnSale",
    )
    assert active_condition(env).message.startswith(prefix)
    (event,) = env.events("NothingOnSale")
    assert event.message == f"provisioner/default: {active_condition(env).message}"
    assert active_condition(env, "good").status == "True"


def test_polls_until_instance_types_are_known() -> None:
    env = make_env(provisioner())
    timing = env.view.settings.timing
    env.wait(timing.provisioner_status_interval_s)
    assert env.settle(PROVISIONER) == env.moment.after(timing.pending_pod_retry_interval_s)

    set_instance_types(env, instance_type("small", labels=DEFAULT_LABELS))
    env.wait(timing.pending_pod_retry_interval_s)
    assert env.settle(PROVISIONER) is None


def test_check_is_cached_until_types_or_requirements_change() -> None:
    env = make_env(replace_fields(provisioner(), **in_zone("us-east-1x")))

    def cached_check() -> object:
        env.run(PROVISIONER, for_s=60, tick_s=10)
        return env.memories[PROVISIONER.name, "default"].type_check

    set_instance_types(env, instance_type("small", labels=DEFAULT_LABELS))
    first = cached_check()
    assert cached_check() is first
    env.change(get_node_pool(env), metadata__labels={"team": "shop"})
    assert cached_check() is first

    offerings = [("us-east-1x", "on-demand")]
    set_instance_types(
        env,
        instance_type("small", labels=DEFAULT_LABELS, zones=("us-east-1x",), offered_in=offerings),
    )
    assert cached_check() is not first
    assert active_condition(env).status == "True"

    env.change(get_node_pool(env), **in_zone("us-east-1y"))
    cached_check()
    assert "us-east-1y" in active_condition(env).message
