"""Provisioners and Machines convert to the core types and back, and a view holds either version."""

import msgspec
import pytest

from tests.support import builders
from tests.support.model import v1_manifests
from unmoor.model import kinds, names
from unmoor.model.karpenter import v1alpha5
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.machine import Machine
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import Budget, NodePool, validate
from unmoor.model.karpenter.provisioner import Provisioner
from unmoor.runtime.cache.store import Store
from unmoor.runtime.operator import OperatorOptions

SPEC = {
    "annotations": {"a": "b"},
    "labels": {"team": "web"},
    "taints": [{"key": "t", "effect": "NoSchedule"}],
    "startupTaints": [{"key": "s", "effect": "NoExecute"}],
    "requirements": [{"key": names.ARCH, "operator": "In", "values": ["arm64"]}],
    "kubeletConfiguration": {"maxPods": 20},
    "providerRef": {"name": "default"},
    "ttlSecondsUntilExpired": 3600,
    "limits": {"resources": {"cpu": "100"}},
    "weight": 7,
}


def make_provisioner(annotations=None, **spec):
    body = {"metadata": {"name": "p", "annotations": annotations or {}}, "spec": SPEC | spec}
    return msgspec.convert(body, Provisioner)


@pytest.mark.parametrize(
    "spec",
    [
        {},
        {"ttlSecondsAfterEmpty": 0},
        {"consolidation": {"enabled": True}},
        {"consolidation": {"enabled": True}, "ttlSecondsAfterEmpty": 30},
        {"ttlSecondsUntilExpired": -1, "provider": {"amiFamily": "AL2"}},
    ],
)
def test_provisioner_survives_a_round_trip(spec):
    provisioner = make_provisioner(**spec)

    assert v1alpha5.write_pool(v1alpha5.read_pool(provisioner)) == provisioner


def test_hash_is_that_of_release_0_1_0():
    assert node_pool_hash(v1alpha5.read_pool(make_provisioner())) == "unmoor-3-116cf1979bbdd887"


def test_provisioner_gets_none_of_the_defaults_of_v1():
    pool, default = v1alpha5.read_pool(Provisioner()), NodePool()

    assert (pool.expire_after_s, default.expire_after_s) == (None, 720 * 3600)
    assert (pool.is_consolidation_enabled, default.is_consolidation_enabled) == (False, True)
    assert (pool.spec.disruption.budgets, default.spec.disruption.budgets) == ((), (Budget("10%"),))


def test_budgets_annotation_is_read_strictly():
    valid = v1alpha5.read_pool(make_provisioner({names.BUDGETS: '[{"nodes": "2"}]'}))
    misspelled = v1alpha5.read_pool(make_provisioner({names.BUDGETS: '[{"node": "2"}]'}))

    assert (valid.spec.disruption.budgets, valid.budgets_error) == ((Budget("2"),), "")
    assert "unknown field" in misspelled.budgets_error


def test_foreign_condition_of_a_machine_is_not_taken_for_drift():
    conditions = [{"type": "Drifted", "status": "True"}, {"type": "MachineEmpty", "status": "True"}]
    machine = msgspec.convert({"status": {"conditions": conditions}}, Machine)
    claim = v1alpha5.read_claim(machine)

    assert claim.is_empty
    assert not claim.has(CLAIM_DRIFTED)
    assert v1alpha5.write_claim(claim) == machine


@pytest.mark.parametrize(
    ("kind", "label"), [("Machine", names.PROVISIONER_NAME), ("NodeClaim", names.NODE_POOL)]
)
def test_store_indexes_either_version_and_remembers_its_kind(kind, label):
    store, seen = Store(identity=builders.IDENTITY), []
    store.subscribe(lambda changed, _old, _new: seen.append(changed))
    store.ingest(kind, {"metadata": {"name": "a", "uid": "1", "labels": {label: "web"}}})

    (claim,) = store.node_claims_launched_by("web")
    assert kinds.object_ref(claim).kind == kind
    assert store.get_by_ref(kinds.object_ref(claim)) is claim
    assert seen == ["NodeClaim"]


def test_watched_kinds_follow_from_the_api_version():
    old, new = ({r.kind for r in OperatorOptions(api=api).watched_kinds} for api in KarpenterApi)

    assert old - new >= {"Provisioner", "Machine"}
    assert new - old >= {"NodePool", "NodeClaim"}


def test_negative_replicas_make_a_pool_invalid() -> None:
    pool = msgspec.convert(v1_manifests.node_pool(replicas=-1), NodePool)

    assert [error.field for error in validate(pool)] == ["spec.replicas"]
