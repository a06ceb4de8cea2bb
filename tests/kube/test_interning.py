"""Interning shares equal parts between objects without changing their content."""

import json
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.builders import pod_manifest
from tests.support.kube.fake_server import event, list_body
from unmoor.kube import interning
from unmoor.kube.codec import Codec
from unmoor.kube.interning import ObjectInterner
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.kinds import KINDS, NODES, PODS
from unmoor.runtime.ports import ObjectChange


def web_pod(name: str, **overrides: Any) -> JSON:
    """Build a workload pod as the server sends it."""
    owners = [{"kind": "ReplicaSet", "name": "web", "uid": "u"}]
    meta = {"namespace": "shop", "uid": f"uid-{name}", "labels": {"app": "web"}}
    meta |= {"ownerReferences": owners, **overrides.get("metadata", {})}
    spec = {
        "containers": [{"name": "main", "resources": {"requests": {"cpu": "1"}}}],
        "tolerations": [{"key": "spot", "operator": "Exists"}],
    } | overrides.get("spec", {})
    met = {"status": "True", "lastTransitionTime": f"2026-01-01T00:00:0{len(name)}Z"}
    conditions = [{"type": kind, **met} for kind in ("PodScheduled", "Ready")]
    status = {"phase": "Running", "conditions": conditions}
    return pod_manifest(name, meta, on="a", status=status, **spec)


def page(*bodies: JSON) -> tuple[Pod, ...]:
    return Codec(PODS).decode_page(json.dumps(list_body(*bodies)).encode()).items


def test_equal_parts_are_shared() -> None:
    first, second = page(web_pod("a"), web_pod("bcd"))

    assert first.metadata.labels is second.metadata.labels
    assert first.metadata.owner_references is second.metadata.owner_references
    assert first.metadata.namespace is second.metadata.namespace
    assert first.spec.containers is second.spec.containers
    assert first.spec.tolerations is second.spec.tolerations
    assert first.spec.node_selector is second.spec.node_selector
    assert first.spec.node_name is second.spec.node_name
    assert first.status.conditions[0] is second.status.conditions[0]
    assert (first.ready_changed_at.second, second.ready_changed_at.second) == (1, 3)
    assert (first.name, second.name) == ("a", "bcd")


def test_different_parts_are_not_shared() -> None:
    first, second = page(web_pod("a"), web_pod("b", metadata={"labels": {"app": "api"}}))

    assert first.metadata.labels == {"app": "web"}
    assert second.metadata.labels == {"app": "api"}


def test_same_encoding_in_different_fields_is_not_shared() -> None:
    """Both encode to the same bytes, but one is a map and the other a struct."""
    [first] = page(web_pod("a", metadata={"labels": {"nodeAffinity": ""}}, spec={"affinity": {}}))

    assert first.metadata.labels == {"nodeAffinity": ""}
    assert first.spec.affinity == msgspec.convert({}, type(first.spec.affinity))


def test_watch_events_share_with_lists() -> None:
    codec = Codec(PODS)
    [listed] = codec.decode_page(json.dumps(list_body(web_pod("a"))).encode()).items
    change = codec.decode_event(event("MODIFIED", web_pod("b")))

    assert isinstance(change, ObjectChange)
    assert change.object.metadata.labels is listed.metadata.labels


def test_struct_defaults_are_not_modified() -> None:
    bare = {"metadata": {"name": "bare"}}
    page(bare, web_pod("a"), bare)

    assert Pod().spec == PodSpec()
    assert Pod().status.conditions == ()
    assert Pod().spec.node_selector == {}


def test_plain_json_is_not_interned() -> None:
    [first, second] = (
        Codec(PODS.raw())
        .decode_page(json.dumps(list_body(web_pod("a"), web_pod("b"))).encode())
        .items
    )

    assert first["metadata"]["labels"] is not second["metadata"]["labels"]


def test_full_table_is_cleared() -> None:
    interner = ObjectInterner(PODS.type)
    labels = next(
        field.values
        for section, fields in interner._sections
        if section == "metadata"
        for field in fields
        if field.name == "labels"
    )
    pods = [
        msgspec.convert(web_pod("a", metadata={"labels": {"n": str(number)}}), Pod)
        for number in range(interning.MAX_INTERNED_VALUES + 10)
    ]
    for decoded in pods:
        interner.intern(decoded)

    assert len(labels) == 10
    assert [decoded.metadata.labels["n"] for decoded in pods[-2:]] == ["50008", "50009"]


@pytest.mark.parametrize("kind", sorted(KINDS))
def test_every_kind_can_be_interned(kind: str) -> None:
    resource = KINDS[kind]
    body = {"metadata": {"name": "a", "labels": {"x": "y"}}}
    first, second = (msgspec.convert(body, resource.type) for _ in range(2))
    intern = ObjectInterner(resource.type).intern
    intern(first)
    intern(second)

    assert first == second == msgspec.convert(body, resource.type)
    assert first.metadata.labels is second.metadata.labels


TEXTS = st.sampled_from(["", "a", "b"])
MAPS = st.dictionaries(TEXTS, TEXTS, max_size=2)
POD_BODIES = st.builds(
    lambda labels, selector, tolerations, node, conditions: {
        "metadata": {"name": "x", "labels": labels, "annotations": selector},
        "spec": {"nodeSelector": selector, "tolerations": tolerations, "nodeName": node},
        "status": {"conditions": conditions, "reason": node},
    },
    MAPS,
    MAPS,
    st.lists(st.fixed_dictionaries({"key": TEXTS}, optional={"value": TEXTS}), max_size=2),
    TEXTS,
    st.lists(st.fixed_dictionaries({"type": TEXTS, "status": TEXTS}), max_size=2),
)


@given(st.lists(POD_BODIES, max_size=6))
def test_interning_preserves_content(bodies: list[JSON]) -> None:
    assert list(page(*bodies)) == [msgspec.convert(body, Pod) for body in bodies]


def test_fields_with_timestamps_are_not_interned() -> None:
    fields = {field.name for _, fields in ObjectInterner(NODES.type)._sections for field in fields}

    assert "conditions" not in fields
    assert {"labels", "allocatable"} <= fields
