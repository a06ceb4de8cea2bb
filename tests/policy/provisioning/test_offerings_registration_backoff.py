"""Tests the backoff for offerings whose machines never registered."""

from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import moment, node_claim, owner, replace_fields
from unmoor.model import names
from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.node_claim import NodeClassRef
from unmoor.model.karpenter.node_pool import NodePool, with_claim_spec
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings

OFFERING_LABELS = {names.INSTANCE_TYPE: "m5.large", names.ZONE: "z1", names.CAPACITY_TYPE: "spot"}
POOL = builders.node_pool()
SUBJECT = f"uid-provisioner-default/{node_pool_hash(POOL)}//default m5.large z1 spot"
RECREATED_POOL = msgspec.structs.replace(POOL, metadata=ObjectMeta(name="default", uid="another"))
TUNED = KubeletConfiguration(max_pods=9)
EDITED_POOL = with_claim_spec(POOL, kubelet=TUNED)
RETEMPLATED_POOL = with_claim_spec(POOL, node_class_ref=NodeClassRef(name="fixed"))


def view_with_failures(attempts: int, pool: NodePool = POOL) -> View:
    """Return a view in which the last of ``attempts`` consecutive failures just happened."""
    observations: Any = (
        {(QueryKind.REGISTRATION_FAILURES, SUBJECT): Observation(moment(), attempts)}
        if attempts
        else {}
    )
    return builders.make_view(pool, observations=observations)


@pytest.mark.parametrize(
    ("before", "after_s", "attempts", "avoided_min"),
    [
        pytest.param(0, 0, 1, 15, id="the first"),
        pytest.param(1, 1_800, 2, 30, id="again, as soon as it was tried again"),
        pytest.param(1, 2_700, 2, 30, id="again, a little later"),
        pytest.param(1, 2_701, 1, 15, id="again, long after"),
        pytest.param(4, 9_000, 5, 240, id="the fifth: four hours are the most"),
        pytest.param(99, 15_000, 100, 240, id="very often"),
    ],
)
def test_consecutive_failures_double_backoff(
    before: int, after_s: float, attempts: int, avoided_min: float
) -> None:
    failure = offerings.build_registration_failure(
        view_with_failures(before), node_claim("m-a", labels=OFFERING_LABELS), moment(after_s)
    )

    assert failure == offerings.RegistrationFailure(
        OfferingName("m5.large", "z1", "spot"), SUBJECT, attempts, avoided_min * 60
    )


@pytest.mark.parametrize(
    "subject",
    [
        pytest.param(node_claim("m-a", is_new=True, labels=OFFERING_LABELS), id="never launched"),
        pytest.param(node_claim("m-a", labels={names.ZONE: ""}), id="unknown offering"),
        pytest.param(node_claim("m-a", labels=OFFERING_LABELS, node_pool=""), id="of no pool"),
        pytest.param(
            node_claim("m-a", labels=OFFERING_LABELS, node_pool="gone"), id="its pool is gone"
        ),
        pytest.param(
            node_claim(
                "m-a", labels=OFFERING_LABELS, owners=(owner("NodePool", "default", "earlier"),)
            ),
            id="another has its pool's name",
        ),
        pytest.param(
            node_claim(
                "m-a",
                labels=OFFERING_LABELS,
                annotations={names.NODE_POOL_HASH: "unmoor-1-earlier"},
            ),
            id="its pool has changed",
        ),
        pytest.param(
            replace_fields(
                node_claim("m-a", labels=OFFERING_LABELS),
                spec__node_class_ref=NodeClassRef(name="b"),
            ),
            id="its template is another one now",
        ),
    ],
)
def test_failures_that_cause_no_backoff(subject: Any) -> None:
    assert offerings.build_registration_failure(view_with_failures(0), subject, moment()) is None


@pytest.mark.parametrize(
    ("pool", "attempts"),
    [
        pytest.param(POOL, 2, id="as it was"),
        pytest.param(RECREATED_POOL, 1, id="another of its name"),
        pytest.param(EDITED_POOL, 1, id="its static part has changed"),
        pytest.param(RETEMPLATED_POOL, 1, id="its template is another one"),
    ],
)
def test_changed_node_pool_resets_backoff(pool: NodePool, attempts: int) -> None:
    view = view_with_failures(1, pool)
    failure = offerings.build_registration_failure(
        view, node_claim("m-a", labels=OFFERING_LABELS), moment(1_800)
    )

    assert failure is not None
    assert failure.attempts == attempts
    assert bool(offerings.get_avoided_offerings(view, moment())) == (pool is POOL)


@pytest.mark.parametrize(("after_s", "is_avoided"), [(0, True), (899, True), (900, False)])
def test_backoff_duration(after_s: float, *, is_avoided: bool) -> None:
    view, later = view_with_failures(1), moment(after_s)

    assert offerings.get_avoided_offerings(view, later) == (
        {"default": {"m5.large z1 spot": "2024-05-01T12:15:00Z"}} if is_avoided else {}
    )
    assert offerings.list_avoided_by(view, "default", later) == (
        (OfferingName("m5.large", "z1", "spot"),) if is_avoided else ()
    )
    assert offerings.list_avoided_by(view, "other", later) == ()
