"""A hold keeps a drain from starting right after validation, and stalls one that has begun."""

import pytest

from tests.support import builders
from tests.support.builders import at, moment
from tests.support.policy.hold_stages import StagedCluster
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.lifecycle.beside import drain
from unmoor.lifecycle.disruption import orchestration
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.core import taint
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import NODES
from unmoor.policy.health.alerts import AlertStatus
from unmoor.policy.modes.karpenter_lease import LEASE_NAME
from unmoor.steps import effects

MANY = drain.MAX_SEPARATE_STARTS + 1


def validated(count):
    """Return a cluster whose command has just passed validation, and the names of its nodes."""
    cluster, nodes = StagedCluster("beside"), tuple(f"n{i:02}" for i in range(count))
    for name in nodes:
        cluster.add_node(name, annotations={names.DISRUPTION: "own"})
        cluster.patch("Node", name, spec={"taints": [taint.DISRUPTED]})
    phase = DisruptionPhase.DELETING
    cluster.add(builders.disruption("own", nodes=nodes, phase=phase, phase_since=at(0)))
    return cluster, nodes


def list_announced(cluster, nodes):
    """Return the nodes that each step announces, without the steps that announce none."""
    view = cluster.build_view()
    steps = (drain.reconcile(view, name, None, moment()) for name in nodes)
    patched = (tuple(e.ref.name for e in s.effects if isinstance(e, effects.Patch)) for s in steps)
    return list(filter(None, patched))


def announce(cluster, name):
    cluster.patch("Node", name, **effects.announce_drain(cluster.build_view().node(name)).body)


def fire_alert(cluster):
    cluster.set("unmoor.alertQuery", "ALERTS")
    status = AlertStatus("ALERTS", series=("DiskFull",)).encode()
    cluster.annotate("ConfigMap", CONFIG_MAP_NAME, {names.ALERT_STATUS: status})


@pytest.mark.parametrize("count", [1, MANY])
@pytest.mark.parametrize("hold", [fire_alert, lambda c: c.set_budget("0")], ids=["alert", "budget"])
def test_a_hold_right_after_validation_keeps_every_drain_from_starting(count, hold):
    cluster, nodes = validated(count)
    assert list_announced(cluster, nodes) == [nodes]

    hold(cluster)

    assert list_announced(cluster, nodes) == []


def test_the_other_drains_of_a_large_command_start_whatever_happens_to_its_first_nodes():
    cluster, nodes = validated(MANY)
    cluster.patch("NodeClaim", f"m-{nodes[0]}", metadata={"deletionTimestamp": at(0)})
    announce(cluster, nodes[1])
    cluster.annotate("Node", nodes[2], {names.PAUSED: "true"})

    assert list_announced(cluster, nodes) == [nodes[3:]]


def test_a_hold_on_the_whole_node_marks_its_drain_as_stalled():
    cluster, [name] = validated(1)
    announce(cluster, name)

    def reconcile(memory, now_s):
        cluster.patch("Lease", LEASE_NAME, spec={"renewTime": at(now_s - 20)})
        view = cluster.build_view()
        return orchestration.reconcile(view, view.disruption("own"), memory, moment(now_s))

    step = reconcile(reconcile(None, 0).memory, 3600)

    [patch] = (effect for effect in step.effects if isinstance(effect, effects.Patch))
    assert patch.body["status"]["stalled"]["blocker"] == name
    assert "Lease" in patch.body["status"]["stalled"]["message"]


@with_cluster(BESIDE)
async def test_a_large_command_removes_all_its_nodes(cluster):
    cluster.add_pool()
    for index in range(MANY):
        cluster.add_node(f"n{index}")
    await cluster.start()

    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    assert not cluster.get_names(NODES)
