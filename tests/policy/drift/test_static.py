"""Tests the drift hash annotations and the per-field differences."""

from typing import Any

import msgspec
import pytest

from tests.support.builders import condition, machine, make_view, replace_fields
from tests.support.lifecycle.pending_pods import provisioner
from tests.support.model.drift_fields import template
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.hash import VERSION, node_class_hash, node_pool_hash
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import to_core
from unmoor.policy.drift.static import (
    build_hash_annotations,
    diff_node_pool,
    diff_template,
    get_missing_annotations,
    is_drift_enabled,
)

TEMPLATE = template()
REF = {"providerRef": {"name": "default"}}


def hashed_node_pool(**spec: Any) -> NodePool:
    pool = provisioner("default", **REF | spec)
    meta = msgspec.structs.replace(
        pool.metadata, annotations={names.PROVISIONER_HASH: node_pool_hash(pool)}
    )
    return replace_fields(pool, metadata=meta)


def annotated_node_claim(pool: NodePool, **annotations: str) -> NodeClaim:
    hashes = build_hash_annotations(make_view(pool, TEMPLATE), pool)
    return machine(annotations=hashes | annotations)


def test_node_claim_has_both_hashes_and_field_record() -> None:
    annotations = annotated_node_claim(hashed_node_pool()).metadata.annotations

    assert annotations[names.PROVISIONER_HASH] == node_pool_hash(hashed_node_pool())
    assert annotations[names.NODE_TEMPLATE_HASH] == node_class_hash(to_core(TEMPLATE))
    assert "echo secret" not in annotations[names.STATIC_FIELDS]


def test_no_template_hash_without_template() -> None:
    annotations = build_hash_annotations(make_view(hashed_node_pool()), hashed_node_pool())

    assert names.NODE_TEMPLATE_HASH not in annotations


def test_node_pool_changes_are_reported_per_field() -> None:
    subject = annotated_node_claim(hashed_node_pool(labels={"team": "shop"}))
    after = hashed_node_pool(labels={"team": "web"}, taints=[{"key": "a", "effect": "NoSchedule"}])

    assert diff_node_pool(subject, after) == (
        'labels: {"team":"shop"} -> {"team":"web"}',
        'taints: unset -> [["a","NoSchedule",""]]',
    )


def test_template_changes_are_reported_per_field() -> None:
    subject = annotated_node_claim(hashed_node_pool())

    assert diff_template(subject, to_core(TEMPLATE)) == ()
    assert diff_template(subject, to_core(template(context="d"))) == ('context: "c" -> "d"',)


DEEP = f'{{"more": {"[" * 100_000}'


@pytest.mark.parametrize("record", ["no JSON", "[]", '{"provisioner": 1}', DEEP])
def test_unreadable_record_falls_back_to_hashes(record: str) -> None:
    subject = annotated_node_claim(
        hashed_node_pool(labels={"a": "b"}), **{names.STATIC_FIELDS: record}
    )

    (change,) = diff_node_pool(subject, hashed_node_pool())
    assert change.startswith(f"karpenter.sh/provisioner-hash: {VERSION}")


def test_missing_hash_on_either_side_is_not_drift() -> None:
    """Covers T106, T107."""
    subject = annotated_node_claim(hashed_node_pool(labels={"a": "b"}))
    bare = provisioner("default", **REF)

    assert diff_node_pool(subject, bare) == ()
    assert diff_node_pool(machine(), hashed_node_pool()) == ()


@pytest.mark.parametrize("recorded", [None, "11223344", "unmoor-0-1122"])
def test_missing_hash_is_backfilled(recorded: str | None) -> None:
    """Covers R15."""
    annotations = {} if recorded is None else {names.PROVISIONER_HASH: recorded}
    bare, pool = machine(annotations=annotations), hashed_node_pool()
    missing = get_missing_annotations(make_view(pool, TEMPLATE), bare, pool)

    assert missing == build_hash_annotations(make_view(pool, TEMPLATE), pool)
    backfilled = machine(annotations=missing)
    assert get_missing_annotations(make_view(pool, TEMPLATE), backfilled, pool) == {}
    assert diff_node_pool(backfilled, pool) == ()


OLD = "unmoor-0-1122"


@pytest.mark.parametrize(
    ("reason", "recorded", "is_changed", "is_template_changed"),
    [
        ("ProvisionerDrifted", OLD, True, False),
        ("ProvisionerDrifted", "11223344", True, False),  # by another program
        ("ProvisionerDrifted", "", False, False),  # a missing hash is not drift (R45)
        ("NodeTemplateDrift", OLD, False, True),
        ("AMIDrift", OLD, False, False),  # the image can be rechecked
    ],
)
def test_drift_by_older_hash_version_is_preserved(
    reason: str, recorded: str, *, is_changed: bool, is_template_changed: bool
) -> None:
    """Covers R45."""
    pool = hashed_node_pool()
    hashes = dict.fromkeys((names.PROVISIONER_HASH, names.NODE_TEMPLATE_HASH), recorded)
    drifted = condition(CLAIM_DRIFTED, reason=reason)
    old = machine(annotations=hashes if recorded else {}, conditions=(drifted,))
    backfilled = machine(annotations=get_missing_annotations(make_view(pool, TEMPLATE), old, pool))

    assert bool(diff_node_pool(backfilled, pool)) is is_changed
    assert bool(diff_template(backfilled, to_core(TEMPLATE))) is is_template_changed
    assert get_missing_annotations(make_view(pool, TEMPLATE), backfilled, pool) == {}


@pytest.mark.parametrize(
    ("gate", "annotations", "is_enabled"),
    [
        (None, {names.LAUNCH_ATTEMPT: "1"}, True),
        (None, {}, False),  # adopted
        (None, {names.LAUNCH_ATTEMPT: "1", names.LINKED: "sim:///a/b"}, False),
        (True, {}, True),
        (False, {names.LAUNCH_ATTEMPT: "1"}, False),
    ],
)
def test_drift_feature_gate(
    *, gate: bool | None, annotations: dict[str, str], is_enabled: bool
) -> None:
    """If the gate is unset, only claims that unmoor launched can drift. Covers R15."""
    settings = Settings(drift_enabled=gate)

    assert is_drift_enabled(settings, machine(annotations=annotations)) is is_enabled
