"""Tests which pods that fit nowhere stop keeping an expired node in standalone mode."""

from tests.support.builders import condition, moment, replace_fields
from tests.support.policy.priced_cluster import SMALL, make_context, node, pod
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_claim import CLAIM_EXPIRED
from unmoor.model.state.observations import Observation, QueryKind

WEB = pod("web", "a")
LOST = replace_fields(pod("lost", "a"), spec__node_selector={"missing": "label"})


def expired():
    own, claim = node("a", SMALL)
    conditions = (*claim.status.conditions, condition(CLAIM_EXPIRED))
    overdue = own.metadata.annotations | {names.WAITING_SINCE: "2000-01-01T00:00:00Z"}
    return (
        replace_fields(own, metadata__annotations=overdue),
        replace_fields(claim, status__conditions=conditions),
    )


@BOTH_KINDS
def test_only_the_node_of_a_node_pool_goes_regardless(pool_kind):
    outcome = make_context(expired(), WEB, LOST).simulation.simulate_removal(["a"])

    assert outcome.is_feasible == (pool_kind is Origin.NODE_POOL)
    assert WEB.key in outcome.placements


def test_a_pod_that_only_lacks_cloud_capacity_keeps_the_node():
    pinned = replace_fields(WEB, spec__node_selector={names.INSTANCE_TYPE: SMALL.name})
    errors = {
        (
            QueryKind.UNAVAILABLE_OFFERING,
            str(OfferingName(SMALL.name, o.zone, o.capacity_type)),
        ): Observation(moment(), 1)
        for o in SMALL.offerings
    }
    ctx = make_context(expired(), pinned, LOST, observations=errors)

    assert ctx.find_unschedulable("a") == {LOST.key}
    assert not ctx.simulation.simulate_removal(["a"]).is_feasible
