"""Three nodes, of which one can go only after a partial drain.

Each node has 3.9 cores. The pod "big" on the node ``goes`` fits on ``stays`` once a pod
of "web" and one of "api" have left that for ``other``, or for a replacement. The command is written
by hand, so that the tests do not depend on the search.
"""

from tests.invariants.ground_truth import has_condition, list_marks
from tests.support.sim.simulated_cluster import POOL
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.lifecycle.disruption.record import build_create_effect
from unmoor.model import handover, kinds, names
from unmoor.model.disruption import DisruptedNode, PartialDrain
from unmoor.model.requirement import NodeSelectorRequirement, Requirements
from unmoor.policy.types import Command
from unmoor.sim.node.pod_start import START_SECONDS
from unmoor.steps.verdict import Method

LARGE, SMALL = "m5.xlarge", "m5.large"
WEB = kinds.DEPLOYMENTS.ref("web", "default")
CPU_BY_APP = {
    "goes": {"big": "2500m"},
    "stays": {"db": "1200m", "web": "700m", "api": "300m"},
    "other": {"cache": "1500m", "web": "700m", "api": "300m"},
}


async def add_three_nodes(cluster, **settings):
    """Start unmoor, and fill the nodes one at a time."""

    def limit_types(pool):
        pool["spec"]["template"]["spec"]["requirements"][0]["values"] = [SMALL, LARGE]

    cluster.add_pool(edit=limit_types)
    await cluster.start(**{"unmoor__applyOnly": "true"} | settings)
    await cluster.run_for(1)
    for name in CPU_BY_APP:
        await _add_node(cluster, name)
    for name in CPU_BY_APP:
        patch_node(cluster, name, spec={"unschedulable": None})
    await cluster.run_for(30)  # Until then, pending pods may be expected on the new nodes.


async def _add_node(cluster, name):
    cluster.add_node(name, LARGE)
    await cluster.until(lambda: has_condition(cluster.truth.get("NodeClaim", name), "Initialized"))
    for app, cpu in CPU_BY_APP[name].items():
        if cluster.pods(app):
            # A pod that must surge never makes room.
            spec = {"replicas": 2, "strategy": {"rollingUpdate": {"maxUnavailable": "50%"}}}
            cluster.server.patch(kinds.DEPLOYMENTS.ref(app, "default"), {"spec": spec})
        else:
            cluster.deploy(app, cpu=cpu, terminationGracePeriodSeconds=120)
    await cluster.run_for(2)
    patch_node(cluster, name, spec={"unschedulable": True})


def node_ref(cluster, claim_name):
    return kinds.NODES.ref(cluster.node_names[claim_name])


def patch_node(cluster, claim_name, **body):
    cluster.server.patch(node_ref(cluster, claim_name), body)


def restart_other_replica(cluster, start_s):
    """Leave the listed pod of "web" as its only ready one for this long."""
    cluster.annotate(WEB, {START_SECONDS: str(start_s)})
    cluster.server.delete(kinds.object_ref(cluster.pods("web", on=cluster.node_names["other"])[0]))


def make_single_replica(cluster):
    restart_other_replica(cluster, start_s=40)
    cluster.scale("web", 1)


def set_budget(cluster, nodes):
    budgets = [{"nodes": nodes}] + [handover.ZERO_BUDGET] * cluster.is_beside
    cluster.server.patch(POOL, {"spec": {"disruption": {"budgets": budgets}}})


def build_command(cluster, *, launches=False):
    """Return the manifest of the Disruption."""
    stays, other = cluster.node_names["stays"], cluster.node_names["other"]
    (big,), leaving = cluster.pods("big"), cluster.pods("web", "api", on=stays)
    keys = tuple(pod.key for pod in leaving)
    on_demand = NodeSelectorRequirement(names.CAPACITY_TYPE, "In", (names.ON_DEMAND,))
    claim = NewNodeClaim(
        name="new",
        node_pool=POOL.name,
        requirements=Requirements.from_api([on_demand]),
        instance_types=(SMALL,),
        requests={"cpu": 1000},
        pods=keys,
        price_usd_per_h=0.096,
    )
    placements = dict.fromkeys(keys, "new" if launches else other) | {big.key: stays}
    listed = {"/".join(pod.key): pod.uid for pod in leaving}
    command = Command(
        method=Method.CONSOLIDATION,
        reason="3 pods fit elsewhere",
        nodes=(_identify(cluster, "goes"),),
        plan=SchedulingResult(placements=placements, node_claims=(claim,) * launches),
        saving_usd_per_h=0.096 if launches else 0.192,
        is_repack=True,
        partial_drains=(PartialDrain(_identify(cluster, "stays"), listed, ("/".join(big.key),)),),
    )
    create = build_create_effect(cluster.view, command, cluster.env.clock.now())
    return create.ref, create.body


def _identify(cluster, claim_name):
    claim = cluster.truth.typed(cluster.truth.get("NodeClaim", claim_name))
    node = cluster.truth.typed(cluster.truth.get("Node", claim.node_name))
    return DisruptedNode(node.name, node.uid, claim.name, claim.uid)


async def start_command(cluster, until="", **options):
    """Create the command, and wait until its partial drain has this field in its status."""
    await cluster.env.api.create(*build_command(cluster, **options))
    if until:
        await cluster.until(lambda: getattr(cluster.last_command.status.partial_drain, until))


def list_evicted(cluster):
    """Return the app of each pod that unmoor has evicted, in order."""
    return [c.ref.name.partition("-")[0] for c in cluster.writes if c.subresource == "eviction"]


def list_node_marks(cluster):
    return [mark for node in cluster.get_all(kinds.NODES) for mark in list_marks(node)]


async def expect_end(cluster, phase, message=""):
    """Wait until the command has ended in this way, and has left nothing behind."""
    await cluster.until(lambda: cluster.last_command.is_finished, 400)
    command = cluster.last_command
    assert command.phase == phase, command.status.message
    assert message in command.status.message, command.status.message
    await cluster.until(lambda: not list_node_marks(cluster), 10)
    assert cluster.server.has(node_ref(cluster, "goes")) is (phase == "Cancelled")
