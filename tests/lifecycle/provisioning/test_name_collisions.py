"""A node may have the same name as an unrelated Machine."""

from __future__ import annotations

from tests.support.builders import node
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import (
    ANTI_AFFINITY,
    launch_machines,
    list_machines,
    only_machine,
    pending_pod,
    provisioned_env,
)
from tests.support.lifecycle.reconcilers import PROVISIONING
from unmoor.lifecycle.effects import Nominate


def test_machine_is_not_confused_with_same_named_node() -> None:
    """Before and after the launch; pods with anti-affinity count as on two hosts."""
    anti_affinity = {"affinity": ANTI_AFFINITY}
    name = only_machine(provisioned_env(pending_pod("web-1", spec=anti_affinity))).name
    same_named = node(name, provider_id="sim:///other", allocatable={"cpu": "0", "pods": "5"})
    env = provisioned_env(
        same_named,
        pending_pod("web-0", on=name, spec=anti_affinity),
        pending_pod("web-1", spec=anti_affinity),
    )
    assert [machine.name for machine in list_machines(env)] == [name]
    assert last_nominated(env) == {f"machine/{name}": (("shop", "web-1"),)}

    env.restart()
    env.run(PROVISIONING, for_s=15, tick_s=5)
    assert last_nominated(env) == {f"machine/{name}": (("shop", "web-1"),)}
    launch_machines(env)
    env.restart()
    env.run(PROVISIONING, for_s=15, tick_s=5)

    assert [machine.name for machine in list_machines(env)] == [name]
    assert last_nominated(env) == {f"machine/{name}": (("shop", "web-1"),)}


def last_nominated(env: FakeEnvironment) -> dict[str, tuple[tuple[str, str], ...]]:
    nominations = dict(env.effects_by_type(Nominate)[-1].nominations)
    env.effects.clear()
    return nominations
