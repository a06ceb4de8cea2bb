"""What makes unmoor withdraw a NodeClaim that Karpenter has launched."""

import pytest

from tests.support.builders import disruption, replace_fields
from tests.support.policy.priced_cluster import MEDIUM, consolidating_pool, make_context, node
from unmoor.lifecycle.disruption import launch_checks
from unmoor.model.disruption import CHOSEN_BY_KARPENTER, ReplacementSpec


@pytest.mark.parametrize(
    ("replacements", "unknown", "cpu_limit", "is_withdrawn"),
    [
        pytest.param("a", "a", "7", True, id="the only replacement"),
        pytest.param("ab", "ab", "7", True, id="one of several unknown types"),
        pytest.param("ab", "a", "7", True, id="beside a known type"),
        pytest.param("ab", "b", "7", False, id="only the other type is unknown"),
        pytest.param("ab", "ab", "8", False, id="within the limit"),
    ],
)
def test_a_claim_of_an_unknown_type_must_fit_the_limits(
    replacements, unknown, cpu_limit, is_withdrawn
):
    """Nodes a and b have 4 CPUs each, and the claim of node a is checked."""
    pool = replace_fields(consolidating_pool(), spec__limits={"cpu": cpu_limit})
    ctx = make_context(pool, node("a", MEDIUM), node("b", MEDIUM))
    specs = tuple(
        ReplacementSpec(name=f"m-{name}", price_book=CHOSEN_BY_KARPENTER if name in unknown else "")
        for name in replacements
    )
    command = replace_fields(disruption(method="drift", nodes=("old",)), spec__replacements=specs)

    problem = launch_checks.check(ctx.view, command, ctx.view.node_claim("m-a"), ctx.moment)

    assert ("exceeds spec.limits.cpu" in problem) is is_withdrawn
