"""A change enqueues exactly the keys whose step could have a different result."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import disruption, machine, node, pod, provisioner
from tests.support.lifecycle.pending_pods import pending_pod
from tests.support.model.drift_fields import template
from unmoor.model.cluster import ConfigMap, Lease
from unmoor.model.core.meta import Object, ObjectMeta
from unmoor.model.core.storage import VolumeAttachment, VolumeAttachmentSpec
from unmoor.model.core.taint import SOFT_TAINT
from unmoor.model.kinds import KIND_BY_TYPE, KINDS, to_core
from unmoor.model.state.snapshot import View
from unmoor.runtime.reconcile.reconciler import SINGLETON_KEY
from unmoor.runtime.reconcile.registry import RECONCILERS

DELETED = node(deleted_at=builders.NOW)
CONFIG = ConfigMap(metadata=ObjectMeta(name="ours", namespace="harbour"))
UNSCHEDULABLE = pending_pod()
NOMINATED = pending_pod(status={"nominatedNodeName": "a"})
STATUS_CHANGED = builders.replace_fields(provisioner(), status__resources={"cpu": "4"})
TEMPLATE = {"node-template": ["default"]}
BY_NODE_POOL = {"disruption-conditions": ["m-a"], "provisioner": ["default"]} | TEMPLATE
LARGER = builders.replace_fields(node(), status__capacity={"cpu": "8"})
DISRUPTION = {"disruption-commands": [SINGLETON_KEY], "deprovisioning": [SINGLETON_KEY]}
ATTACHED = VolumeAttachment(spec=VolumeAttachmentSpec(node_name="a"))


def lease(**meta: Any) -> Lease:
    return Lease(metadata=ObjectMeta(name="a", **meta))


def enqueued_keys(view: View, old: Object | None, new: Object | None) -> dict[str, list[Any]]:
    changed = new if new is not None else old
    assert changed is not None
    kind = KIND_BY_TYPE[type(changed)]
    keys: dict[str, set[Any]] = {}
    for reconciler in RECONCILERS:
        for watch in reconciler.watches:
            if watch.kind == kind:
                keys.setdefault(reconciler.name, set()).update(watch.map_fn(view, old, new))
    return {name: sorted(mapped) for name, mapped in keys.items() if mapped}


@pytest.mark.parametrize(
    ("existing", "old", "new", "expected"),
    [
        ([node()], None, node(), {}),
        (
            [node(), machine()],
            node(),
            node(),
            {"machine": ["m-a"], "disruption-conditions": ["m-a"]},
        ),
        ([DELETED], node(), DELETED, {"termination": ["a"], "provisioning": [SINGLETON_KEY]}),
        ([], node(), None, {"leases": ["a"]}),
        ([], None, node(disruption="x"), DISRUPTION),
        ([], node(disruption="x"), node(), DISRUPTION),
        ([node(), machine()], None, pod(), {"disruption-conditions": ["m-a"]}),
        ([DELETED], None, pod(), {"termination": ["a"]}),
        ([], None, UNSCHEDULABLE, {"provisioning": [SINGLETON_KEY]}),
        ([], pod(on=""), UNSCHEDULABLE, {"provisioning": [SINGLETON_KEY]}),
        ([], UNSCHEDULABLE, UNSCHEDULABLE, {}),
        ([], UNSCHEDULABLE, pod(on="b"), {}),
        ([], NOMINATED, UNSCHEDULABLE, {"provisioning": [SINGLETON_KEY]}),
        ([], UNSCHEDULABLE, NOMINATED, {}),
        ([NOMINATED], node(), None, {"leases": ["a"], "provisioning": [SINGLETON_KEY]}),
        ([], None, pod(on=""), {}),
        ([DELETED], pod(), None, {"termination": ["a"]}),
        ([], None, pod(on="b"), {}),
        (
            [node(), machine()],
            None,
            pod(on="", nominated_to="a"),
            {"disruption-conditions": ["m-a"]},
        ),
        (
            [DELETED, machine()],
            None,
            machine(),
            {
                "termination": ["a"],
                "machine": ["m-a"],
                "disruption-conditions": ["m-a"],
                "consistency": ["m-a"],
            },
        ),
        (
            [machine()],
            None,
            provisioner(),
            {"machine": ["m-a"], **BY_NODE_POOL},
        ),
        (
            [machine(), provisioner()],
            None,
            to_core(template()),
            {"disruption-conditions": ["m-a"], **TEMPLATE},
        ),
        ([machine()], to_core(template()), None, TEMPLATE),
        ([machine(), provisioner()], None, STATUS_CHANGED, {"machine": ["m-a"], **BY_NODE_POOL}),
        ([machine()], provisioner(), STATUS_CHANGED, {"provisioner": ["default"]}),
        ([], provisioner(), None, {"provisioner": ["default"]}),
        ([provisioner()], node(), LARGER, {"provisioner": ["default"]}),
        ([provisioner()], LARGER, LARGER, {}),
        ([], node(), LARGER, {}),
        ([], None, disruption(), DISRUPTION | {"steering": [SINGLETON_KEY]}),
        ([], None, node(taints=(SOFT_TAINT,)), {"steering": [SINGLETON_KEY]}),
        ([], node(taints=(SOFT_TAINT,)), node(), {"steering": [SINGLETON_KEY]}),
        ([DELETED], None, ATTACHED, {"termination": ["a"]}),
        ([], None, lease(namespace="kube-node-lease"), {"leases": ["a"]}),
        ([], None, lease(namespace="elsewhere"), {}),
        (
            [],
            None,
            lease(namespace="kube-node-lease", owner_references=(builders.owner("Node", "a"),)),
            {},
        ),
        ([], None, CONFIG, {"settings": [("harbour", "ours")]}),
        ([], CONFIG, None, {}),
    ],
)
def test_change_enqueues_expected_keys(
    existing: list[Object], old: Object | None, new: Object | None, expected: dict[str, list[Any]]
) -> None:
    assert enqueued_keys(View.from_objects(*existing), old, new) == expected


CLUSTERS: dict[str, list[Object]] = {
    "at work": [node(), machine(), provisioner(), pod(), pod("web-2", on="", nominated_to="a")],
    "on its way out": [DELETED, machine(), pod(), ATTACHED],
    "without machines": [node("a"), node("b", provider_id=""), pod(), pod("web-2", on="b")],
    "pods alone": [pod(), pod("web-2", on="", nominated_to="a")],
}


@pytest.mark.parametrize("cluster", CLUSTERS)
def test_watches_skipped_at_start_add_no_keys(cluster: str) -> None:
    view = View.from_objects(*CLUSTERS[cluster])
    for reconciler in RECONCILERS:
        mapped: dict[bool, set[Any]] = {True: set(), False: set()}
        for watch in reconciler.watches:
            for obj in view.all(KINDS[watch.kind]).values():
                mapped[watch.at_start].update(watch.map_fn(view, None, obj))

        assert mapped[False] <= mapped[True], reconciler.name


def test_every_reconciler_has_a_trigger_and_a_unique_name() -> None:
    assert [
        reconciler.name
        for reconciler in RECONCILERS
        if not (reconciler.watches or reconciler.triggered_by or reconciler.is_singleton)
    ] == []
    assert len({reconciler.name for reconciler in RECONCILERS}) == len(RECONCILERS)


def test_resync_periods_come_from_settings() -> None:
    periods = {
        reconciler.name: reconciler.resync_s(View())
        for reconciler in RECONCILERS
        if reconciler.resync_s is not None
    }

    assert periods == {
        "disruption-commands": 10.0,
        "deprovisioning": 10.0,
        "garbage": 120.0,
        "unreadable": 60.0,
        "provisioner": 300.0,
    }
