"""The reconcilers that tests run in the fake environment."""

from typing import Any

from tests.support.lifecycle.environment import FakeReconciler
from unmoor.lifecycle.disruption import controller as disruption_controller
from unmoor.lifecycle.disruption import search
from unmoor.lifecycle.node_claim import (
    consistency,
    disruption_conditions,
    garbage_collection,
    lease_gc,
)
from unmoor.lifecycle.node_claim import controller as node_claim_controller
from unmoor.lifecycle.provisioning import controller as provisioning_controller
from unmoor.lifecycle.status import node_class, node_pool
from unmoor.lifecycle.termination import controller as termination_controller
from unmoor.model.kinds import LEASES, MACHINES, NODE_TEMPLATES, NODES, PROVISIONERS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.runtime.reconcile.reconciler import StepFunction
from unmoor.steps.step import Step, join


def _node_claims(view: View) -> list[str]:
    return [name for _, name in view.all(MACHINES)]


def combine_disruption(commands: StepFunction, searching: StepFunction) -> StepFunction:
    """Run both disruption reconcilers on the same view. The memory has an entry for each."""

    def reconcile(view: View, key: str, memory: Any, moment: Moment) -> Step[Any]:
        before = memory or {}
        running = commands(view, key, before.get("commands"), moment)
        searched = searching(view, key, before.get("search"), moment)
        both = Step[Any](memory={"commands": running.memory, "search": searched.memory})
        return join(join(running, searched), both)

    return reconcile


reconcile_disruption = combine_disruption(disruption_controller.reconcile, search.reconcile)


TERMINATION = FakeReconciler(
    "termination", termination_controller.reconcile, lambda view: [n for _, n in view.all(NODES)]
)
NODE_CLAIM = MACHINE = FakeReconciler("machine", node_claim_controller.reconcile, _node_claims)
CONDITIONS = FakeReconciler("disruption-conditions", disruption_conditions.reconcile, _node_claims)
DISRUPTION = FakeReconciler("deprovisioning", reconcile_disruption, lambda _: ["all"])
PROVISIONING = FakeReconciler("provisioning", provisioning_controller.reconcile, lambda _: ["all"])
GARBAGE_COLLECTION = FakeReconciler("garbage", garbage_collection.reconcile, lambda _: ["all"])
LEASE = FakeReconciler(
    "leases", lease_gc.reconcile, lambda view: [name for _, name in view.all(LEASES)]
)
CONSISTENCY = FakeReconciler("consistency", consistency.reconcile, _node_claims)
PROVISIONER = FakeReconciler(
    "provisioner", node_pool.reconcile, lambda view: [name for _, name in view.all(PROVISIONERS)]
)
NODE_TEMPLATE = FakeReconciler(
    "node-template", node_class.reconcile, lambda view: [n for _, n in view.all(NODE_TEMPLATES)]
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
