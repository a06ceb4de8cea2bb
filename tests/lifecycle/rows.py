"""The reconcilers that tests run in the fake environment."""

from __future__ import annotations

from tests.lifecycle.driver import FakeReconciler
from unmoor.lifecycle import (
    consistency,
    deprovisioning,
    disruption_conditions,
    garbage,
    leases,
    machine,
    node_template,
    provisioner,
    provisioning,
    termination,
)
from unmoor.model.kinds import LEASES, MACHINES, NODE_TEMPLATES, NODES, PROVISIONERS
from unmoor.model.snapshot import View


def _machines(view: View) -> list[str]:
    return [name for _, name in view.all(MACHINES)]


TERMINATION = FakeReconciler(
    "termination", termination.reconcile, lambda view: [n for _, n in view.all(NODES)]
)
MACHINE = FakeReconciler("machine", machine.reconcile, _machines)
CONDITIONS = FakeReconciler("disruption-conditions", disruption_conditions.reconcile, _machines)
DISRUPTION = FakeReconciler("deprovisioning", deprovisioning.reconcile, lambda _: ["all"])
PROVISIONING = FakeReconciler("provisioning", provisioning.reconcile, lambda _: ["all"])
GARBAGE_COLLECTION = FakeReconciler("garbage", garbage.reconcile, lambda _: ["all"])
LEASE = FakeReconciler(
    "leases", leases.reconcile, lambda view: [name for _, name in view.all(LEASES)]
)
CONSISTENCY = FakeReconciler("consistency", consistency.reconcile, _machines)
PROVISIONER = FakeReconciler(
    "provisioner", provisioner.reconcile, lambda view: [name for _, name in view.all(PROVISIONERS)]
)
NODE_TEMPLATE = FakeReconciler(
    "node-template", node_template.reconcile, lambda view: [n for _, n in view.all(NODE_TEMPLATES)]
)
ALL = (
    TERMINATION,
    MACHINE,
    CONDITIONS,
    DISRUPTION,
    PROVISIONING,
    GARBAGE_COLLECTION,
    LEASE,
    CONSISTENCY,
)
