"""A node may have the same name as an unrelated Machine."""

from tests.support.builders import node
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import (
    ANTI_AFFINITY,
    launch_node_claims,
    list_node_claims,
    only_node_claim,
    pending_pod,
    provisioned_env,
)
from tests.support.lifecycle.reconcilers import PROVISIONING
from unmoor.steps.effects import Nominate


def test_node_claim_is_not_confused_with_same_named_node() -> None:
    """Before and after the launch; pods with anti-affinity count as on two hosts."""
    anti_affinity = {"affinity": ANTI_AFFINITY}
    name = only_node_claim(provisioned_env(pending_pod("web-1", spec=anti_affinity))).name
    same_named = node(name, provider_id="sim:///other", allocatable={"cpu": "0", "pods": "5"})
    env = provisioned_env(
        same_named,
        pending_pod("web-0", on=name, spec=anti_affinity),
        pending_pod("web-1", spec=anti_affinity),
    )
    assert [node_claim.name for node_claim in list_node_claims(env)] == [name]
    assert last_nominated(env) == {f"nodeclaim/{name}": (("shop", "web-1"),)}

    env.restart()
    env.run(PROVISIONING, for_s=15, tick_s=5)
    assert last_nominated(env) == {f"nodeclaim/{name}": (("shop", "web-1"),)}
    launch_node_claims(env)
    env.restart()
    env.run(PROVISIONING, for_s=15, tick_s=5)

    assert [node_claim.name for node_claim in list_node_claims(env)] == [name]
    assert last_nominated(env) == {f"nodeclaim/{name}": (("shop", "web-1"),)}


def last_nominated(env: FakeEnvironment) -> dict[str, tuple[tuple[str, str], ...]]:
    nominations = dict(env.effects_by_type(Nominate)[-1].nominations)
    env.effects.clear()
    return nominations
