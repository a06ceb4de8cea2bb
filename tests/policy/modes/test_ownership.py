"""Tests which nodes and machines are managed."""

import pytest

from tests.support.builders import IDENTITY, make_view, node, node_claim, replace_fields
from tests.support.pool_kinds import to_v1alpha5
from unmoor.model import names
from unmoor.model.core.meta import Object, ObjectMeta
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.state import managed_by, ownership
from unmoor.model.state.snapshot import OperatorIdentity


@pytest.mark.parametrize(
    ("objects", "is_managed"),
    [
        ([node(), node_claim()], True),
        ([node(is_ours=False), node_claim()], True),
        ([node(), node_claim(is_ours=False)], False),
        ([node(), node_claim(), node_claim("m-b", provider_id="sim:///a", is_ours=False)], False),
        ([node()], True),
        ([node(is_ours=False)], False),
        ([node(provider_id="aws:///z/i-1")], False),
        ([node(provider_id="")], True),
        ([node(annotations={names.MANAGED_BY: "another"})], False),
    ],
    ids=[
        "managed machine",
        "machine decides",
        "unmanaged machine",
        "one of two machines is unmanaged",
        "no machine, annotated node",
        "no machine, no annotation",
        "foreign cloud",
        "no provider id yet",
        "another cluster's name",
    ],
)
def test_node_ownership(objects: list[Object], *, is_managed: bool) -> None:
    first = objects[0]
    view = make_view(*objects)
    stored = view.node(first.name)

    assert stored is not None
    assert ownership.is_managed_node(view, stored) == is_managed


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        (
            [node(), node_claim(is_ours=False)],
            "NodeClaim m-a is not annotated unmoor.dev/managed-by=",
        ),
        (
            [node(), node_claim(), node_claim("m-b", provider_id="sim:///a", is_ours=False)],
            "NodeClaim m-b is not annotated",
        ),
        (
            [to_v1alpha5(node(is_ours=False))],
            'node a is not annotated unmoor.dev/managed-by="harbour"',
        ),
        ([node(provider_id="aws:///z/i-1")], 'the configured cloud is "sim"'),
    ],
    ids=["machine", "one of two machines", "node", "cloud"],
)
def test_unmanaged_node_message(objects: list[Object], expected: str) -> None:
    view = make_view(*objects)
    stored = view.node("a")

    assert stored is not None
    assert expected in ownership.explain_unmanaged_node(view, stored)


@pytest.mark.parametrize("is_beside", [False, True])
def test_a_node_outside_all_pools_gets_no_advice_to_annotate_it(*, is_beside: bool) -> None:
    outsider = replace_fields(node(is_ours=False), metadata__labels={})
    view = make_view(outsider, identity=replace_fields(IDENTITY, is_beside=is_beside))

    assert ownership.explain_unmanaged_node(view, outsider).endswith("so unmoor leaves it alone")


NO_CLOUD = OperatorIdentity(cluster=IDENTITY.cluster)


@pytest.mark.parametrize(
    ("subject", "identity", "expected"),
    [
        (node_claim(is_new=True), NO_CLOUD, "no cloud is configured"),
        (node_claim(), NO_CLOUD, "no cloud is configured"),
        (node_claim(provider_id="i-1"), NO_CLOUD, "start with --cloud"),
        (node_claim(is_ours=False), NO_CLOUD, "is not annotated"),
        (node_claim(is_new=True, is_ours=False), IDENTITY, "is not annotated"),
        (node_claim(provider_id="aws:///z/i-1"), IDENTITY, 'the configured cloud is "sim"'),
        (node_claim(provider_id="i-1"), IDENTITY, "has providerID i-1"),
        (node_claim(), OperatorIdentity(scheme=IDENTITY.scheme), "start with --cluster-name"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_unmanaged_node_claim_message(
    subject: NodeClaim, identity: OperatorIdentity, expected: str
) -> None:
    assert not ownership.is_managed_node_claim(subject, identity)
    assert expected in managed_by.explain_unmanaged_node_claim(subject, identity)


@pytest.mark.parametrize("provider_id", ["", "sim:///a"])
def test_annotated_node_claim_in_configured_cloud_is_managed(provider_id: str) -> None:
    assert ownership.is_managed_node_claim(node_claim(provider_id=provider_id), IDENTITY)


@pytest.mark.parametrize("provider_id", ["sim:///a", "i-1"])
def test_node_with_provider_id_is_unmanaged_without_cloud(provider_id: str) -> None:
    view = make_view(node(provider_id=provider_id), identity=NO_CLOUD)
    stored = view.node("a")

    assert stored is not None
    assert not ownership.is_managed_node(view, stored)
    assert "the configured cloud is none" in ownership.explain_unmanaged_node(view, stored)


def test_nothing_is_managed_without_cluster_name() -> None:
    view = make_view(node(provider_id=""), identity=OperatorIdentity())
    stored = view.node("a")

    assert stored is not None
    assert not ownership.is_managed_node(view, stored)


def test_foreign_cloud_is_reported() -> None:
    view = make_view(node(provider_id="aws:///z/i-1"))
    stored = view.node("a")

    assert stored is not None
    assert "its instance state is unknown" in ownership.explain_unmanaged_node(view, stored)


def _node_claims_managed_by(cluster: str, *node_claim_names: str) -> list[NodeClaim]:
    return [
        NodeClaim(metadata=ObjectMeta(name=name, annotations={names.MANAGED_BY: cluster}))
        for name in node_claim_names
    ]


@pytest.mark.parametrize(
    ("node_claims", "expected"),
    [
        ([], ""),
        ([node_claim("m-a", is_ours=False)], ""),
        ([node_claim("m-a"), *_node_claims_managed_by("shop", "b")], ""),
        (
            [*_node_claims_managed_by("shop", "b", "c"), node_claim("m-a", is_ours=False)],
            "2 for shop",
        ),
        (
            [
                *_node_claims_managed_by("d", "d"),
                *_node_claims_managed_by("c", "c"),
                *_node_claims_managed_by("b", "b"),
                *_node_claims_managed_by("shop", "x", "y"),
            ],
            "2 for shop, 1 for b, 1 for c and 1 more cluster",
        ),
    ],
)
def test_warns_when_node_claims_name_only_other_clusters(
    node_claims: list[NodeClaim], expected: str
) -> None:
    message = managed_by.check_cluster_name(make_view(*node_claims))

    prefix = (
        "no NodeClaim is annotated unmoor.dev/managed-by: harbour; annotated for other clusters: "
    )
    assert message == (f"{prefix}{expected}" if expected else "")
    assert managed_by.check_cluster_name(make_view(*node_claims, identity=OperatorIdentity())) == ""
