"""Tests that reasons name the constraint that keeps a node, and that their remedies work."""

from typing import Any

import msgspec
import pytest

from tests.support.analysis.explain import budgeted_node_pool
from tests.support.builders import pdb, replace_fields
from tests.support.policy.priced_cluster import (
    LARGE,
    MEDIUM,
    SMALL,
    consolidate,
    consolidating_pool,
    get_verdict,
    make_context,
    node,
    pod,
)
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.drain.pdbs import pdb_advice
from unmoor.model import kinds, names, resources
from unmoor.model.config.settings import Settings
from unmoor.model.core.taint import Taint
from unmoor.model.state.snapshot import View
from unmoor.policy.context.work import EXPLANATION_BUDGET, EXPLANATION_COST

A, B = node("a", SMALL), node("b", SMALL)
PROTECTED = {"annotations": {names.DO_NOT_DISRUPT: "true"}}
WEB_TERM = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
AVOID_WEB = {
    "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [WEB_TERM]}}
}
SPREAD = {
    "topologySpreadConstraints": [WEB_TERM | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
}
SOFT_SPREAD = {
    "topologySpreadConstraints": [WEB_TERM | {"maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}]
}
PORT = {"containers": [{"name": "main", "ports": [{"containerPort": 80, "hostPort": 80}]}]}
TAINTED_B = (replace_fields(B[0], spec__taints=(Taint(key="gpu", effect="NoSchedule"),)), B[1])


def web(**spec):
    return pod("web-1", "a", "500m", spec=spec)


def other(cpu="100m", **spec):
    return pod("web-2", "b", cpu, spec=spec, **PROTECTED)


def from_json(kind: str, name: str, namespace: str = "", **body: Any):
    metadata = {"name": name, "namespace": namespace, "uid": f"uid-{kind}-{name}"}
    metadata["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    [cls] = [cls for cls, known in kinds.KIND_BY_TYPE.items() if known == kind]
    return msgspec.convert({"metadata": metadata, **body}, cls, strict=False)


def volume(name, key="", value=""):
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}
    affinity = {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}} if key else {}
    csi = {"csi": {"driver": "ebs", "volumeHandle": name}}
    return (
        from_json("PersistentVolume", name, spec=csi | affinity),
        from_json("PersistentVolumeClaim", name, "shop", spec={"volumeName": name}),
    )


def mounts(name):
    return {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}


def attach_limit(count):
    driver = {"name": "ebs", "nodeID": "b", "allocatable": {"count": count}}
    return from_json("CSINode", "b", spec={"drivers": [driver]})


def explain(*objects, **overrides):
    ctx = make_context(*objects, **overrides)
    return explain_node(ctx.view, ctx.moment, ctx.view.node("a"))


def plan(*objects, **scope):
    ctx = make_context(*objects)
    return build_plan(ctx.view, ctx.moment, PlanScope(**scope))


TWO_DISKS = (B, web(**mounts("d0")), other(**mounts("d1")), volume("d0"), volume("d1"))
OTHER_ZONE = node("b", SMALL, labels={names.ZONE: "test-zone-2"})
CASES = {
    "resources": ((B, web(), other("1800m")), "b: insufficient cpu", "free cpu there"),
    "taint": ((TAINTED_B, web(), other()), "b: no toleration for gpu", "tolerate the taint gpu"),
    "selector": (
        (B, web(nodeSelector={"disk": "ssd"}), other()),
        "b: node selector disk (requires ssd",
        "remove disk from its nodeSelector",
    ),
    "hostname": (
        (B, web(nodeSelector={names.HOSTNAME: "a"}), other()),
        "ties the pod to node a",
        f"remove {names.HOSTNAME} from its nodeSelector",
    ),
    "host port": ((B, web(**PORT), other(**PORT)), "in use by pod shop/web-2", "host port other"),
    "anti-affinity": ((B, web(**AVOID_WEB), other()), "with pod shop/web-2 in b", "anti-affinity"),
    "avoided": ((B, web(), other(**AVOID_WEB)), "with pod shop/web-2 in b", "anti-affinity"),
    "spread": ((B, web(**SPREAD), other()), "one more pod in b exceeds maxSkew", "raise maxSkew"),
    "preference": ((B, web(**SOFT_SPREAD), other()), "in b exceeds maxSkew", "raise maxSkew"),
    "volume limit": ((*TWO_DISKS, attach_limit(1)), "b: volume limit ebs", "ebs volumes there"),
    "volume zone": (
        (OTHER_ZONE, web(**mounts("d0")), other(), volume("d0", names.ZONE, "test-zone-1")),
        "b: volume d0 (volume requires",
        "move the data of d0",
    ),
    "local volume": (
        (B, web(**mounts("d0")), other(), volume("d0", names.HOSTNAME, "a")),
        "volume d0 (ties the pod to node a",
        "move the data of d0",
    ),
    "two constraints": (
        (TAINTED_B, web(), other("1800m")),
        "NoSchedule, insufficient cpu",
        "NoSchedule and free cpu",
    ),
    "room for one": (
        (B, web(), pod("api-1", "a", "600m"), other("1200m")),
        "once the node's other pods have moved (b: insufficient cpu)",
        "free cpu there",
    ),
}


@pytest.mark.parametrize(("objects", "cause", "remedy"), CASES.values(), ids=CASES)
def test_event_plan_and_explain_name_the_constraint(objects, cause, remedy):
    verdict = get_verdict(consolidate(A, *objects), "a")
    [gate] = explain(A, *objects).because
    kept = next(entry for entry in plan(A, *objects).nodes if entry.name == "a")

    assert verdict.event == "Unconsolidatable"
    for message in (verdict.message, gate.message, kept.skip_reasons[-1].message):
        assert cause in message
        assert "pod shop/web-1" in message
    assert remedy in gate.remedy
    assert ("free cpu" in gate.remedy) == ("insufficient cpu" in cause)
    assert "cheaper instance types" not in gate.remedy


def test_node_goes_once_the_volume_limit_has_room():
    assert explain(A, *TWO_DISKS, attach_limit(2)).outcome == "removable"


def test_node_goes_once_max_skew_is_raised():
    wider = WEB_TERM | {"maxSkew": 2, "whenUnsatisfiable": "DoNotSchedule"}

    assert explain(A, B, web(topologySpreadConstraints=[wider]), other()).outcome == "removable"


def test_cheaper_type_is_suggested_only_if_the_pod_fits_it():
    only_medium = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["medium"]}
    cluster = (node("a", MEDIUM), consolidating_pool(requirements=[only_medium]))

    assert [gate.remedy for gate in explain(*cluster, web()).because] == [
        "allow cheaper instance types (small) in NodePool default"
    ]
    assert [gate.remedy for gate in explain(*cluster, pod("web-1", "a", "3")).because] == [""]


def test_the_remedy_for_a_restart_cost_names_the_annotation():
    costly = pod("web-1", "a", "500m", annotations={names.RESTART_COST: "500"})

    gate = explain(A, B, costly, other()).because[0]

    assert gate.remedy == f"lower that pod's annotation {names.RESTART_COST}"


def test_setting_is_suggested_only_if_it_allows_the_replacement():
    strict = Settings(min_savings_ratio=0.9)
    gate, horizon = explain(node("a", MEDIUM), web(), settings=strict).because
    [spot] = explain(node("a", LARGE, kind=names.SPOT), web()).because

    assert (gate.remedy, horizon.name) == ("lower unmoor.minSavingsRatio", "horizon")
    assert (spot.reason, spot.remedy) == ("spot-to-spot", "")  # There are only two cheaper types.


def test_budget_is_not_blamed_for_a_node_that_would_stay_anyway():
    cluster = (A, budgeted_node_pool({"nodes": "0"}), web(nodeSelector={"disk": "ssd"}))

    budget, note = explain(*cluster).because
    [blocker] = plan(*cluster).blockers

    assert (budget.reason, budget.remedy) == ("budget-spent", "")
    assert "requires disk In [ssd]" in note.message
    assert blocker.next_obstacle.startswith("node a would stay anyway; not all pods would schedule")


@pytest.mark.parametrize(
    ("amount", "helps"),
    [
        ({"min_available": 1}, True),
        ({"min_available": "100%"}, False),
        ({"min_available": None, "max_unavailable": 0}, False),
    ],
)
def test_more_replicas_are_suggested_only_if_the_pdb_would_then_allow_an_eviction(amount, helps):
    budget = replace_fields(pdb(**amount), status__desired_healthy=1, status__expected_pods=1)

    assert ("add ready pods" in pdb_advice.get_remedy(View(), pod("web-1", "a"), budget)) == helps


def test_plan_waits_for_the_end_of_a_budget_window():
    pool = budgeted_node_pool({"nodes": "0", "schedule": "0 11 * * *", "duration": "90m"})

    short, long = plan(A, pool, wait_s=600), plan(A, pool, wait_s=3600)

    assert not short.commands
    assert "window ends at" in short.end
    assert "12:30:00Z" in short.end
    assert [command.nodes for command in long.commands] == [("a",)]


def test_pass_diagnoses_a_limited_number_of_nodes():
    count = int(EXPLANATION_BUDGET / EXPLANATION_COST) + 2
    cluster = [(*node(f"n{i}", SMALL), pod(f"web-{i}", f"n{i}", "1500m")) for i in range(count)]

    messages = [verdict.message for verdict in consolidate(*cluster, types=(SMALL,)).verdicts]

    assert sum("insufficient cpu" in message for message in messages) == count - 2
    assert sum("unmoor explain node/" in message for message in messages) == 2


def test_compared_amounts_share_a_unit():
    assert resources.format_usage("memory", 512 << 20, 16 << 30) == "memory 0.5Gi of 16Gi"
    assert resources.format_usage("memory", 0, 16 << 30) == "memory 0 of 16Gi"


def test_plan_tells_nodes_with_different_constraints_apart():
    objects = (A, B, web(**AVOID_WEB), other(), node("c", SMALL), pod("web-3", "c", "1950m"))

    by_node = {n.name: n.skip_reasons[-1].constraints for n in plan(*objects).nodes}

    assert by_node == {"a": "pod anti-affinity", "b": "", "c": "resources"}
