"""A plan reports the same saving before its first command and in each phase of that command."""

import json

import pytest
from msgspec.structs import replace

from tests.support.app.kubectl_dumps import NOW, obj, pod
from tests.support.app.v1_dumps import member, node_pool, plan_commands, read_report
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.sim.simulated_cluster import BESIDE_MODEL, STANDALONE, with_cluster
from unmoor.analysis.plan.build import draft_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.model import kinds, names
from unmoor.model.config import commitments
from unmoor.reports.plan_estimates import complete_plan
from unmoor.reports.render import plan_summary
from unmoor.reports.render.page import render_page
from unmoor.sim import fixtures

SLOW_PODS = replace(FAST_DELAYS, kubelet=replace(FAST_DELAYS.kubelet, start_s=(8.0, 8.0)))
"""The last pod is still starting when its node is gone, so the command has to settle."""
SAVINGS_PLAN = f"{commitments.HEADER}\ncompute,,,,0.2,30%,\n"


def add_oversized_nodes(cluster, cpu):
    """Two nodes of 8 CPUs run five pods. One of them can pass its PDB only by a surge."""
    cluster.add_pool()
    for name in ("a", "b"):
        cluster.add_node(name)
    cluster.deploy("web", replicas=4, cpu=cpu)
    # After a last pod that has surged, the command would have no phase Settling.
    cluster.annotate(kinds.DEPLOYMENTS.ref("web", "default"), {names.SURGE: "false"})
    cluster.deploy("single", cpu=cpu)
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=1))
    cluster.create(fixtures.pdb("single", "default", "single", minAvailable=1))


def describe_state(view):
    claims = [(c.name, c.is_launched, c.is_initialized) for c in view.sorted(kinds.NODE_CLAIMS)]
    nodes = [(node.name, node.is_deleting) for node in view.sorted(kinds.NODES)]
    pods = [(p.name, p.node_name, p.is_ready, p.is_deleting) for p in view.sorted(kinds.PODS)]
    return [str(d.phase) for d in view.sorted(kinds.DISRUPTIONS)], claims, nodes, pods


async def watch_first_command(cluster):
    """Return the controller's last view before a command, and each different one during it."""
    before, during = None, {}
    while cluster.phases() != ["Succeeded"]:
        assert cluster.now_s() < 300, cluster.phases()
        view, moment = cluster.view.freeze(), cluster.env.clock.now()
        if view.all(kinds.DISRUPTIONS):
            during.setdefault(str(describe_state(view)), (view, moment))
        else:
            before = view, moment
        await cluster.run_for(1)
    return before, [*during.values()]


def make_plan(view, moment):
    draft = draft_plan(view, moment, PlanScope(), lambda _: None)
    return complete_plan(draft, lambda _: None, may_fork=False, with_bound=False)


def read_page(plan):
    return json.loads(render_page(plan).split('type="application/json">')[1].split("</script>")[0])


def list_figures(plan):
    page = read_page(plan)
    at_start = [node["price"] for node in page["nodes"] if not node["addedIn"]]
    return {
        "headline": plan_summary.format_headline(plan),
        "page": (page["headline"], len(at_start), round(sum(at_start))),
        "totals": [(t.nodes, t.price_per_month) for t in (plan.before, plan.after)],
        "commands": [(c.nodes, len(c.replacements), c.saving_per_month) for c in plan.commands],
        "launched": [new for scale_up in plan.scale_ups for new in scale_up.launched],
        "outages": page["costs"][1][0][-1],
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cpu", "settings"),
    [("500m", {}), ("1700m", {}), ("1700m", {"unmoor__commitments": SAVINGS_PLAN})],
    ids=["small pods", "large pods", "commitments"],
)
@with_cluster(BESIDE_MODEL, STANDALONE, delays=SLOW_PODS)
async def test_the_saving_is_the_same_in_every_phase(cluster, cpu, settings):
    add_oversized_nodes(cluster, cpu)
    await cluster.start(unmoor__surge="all", **settings)

    before, during = await watch_first_command(cluster)

    first = make_plan(*before)
    expected = list_figures(first)
    assert first.commands[0].replacements or cpu == "500m"
    assert first.karpenter_estimate
    phases = set()
    for view, moment in during:
        plan, [command] = make_plan(view, moment), view.sorted(kinds.DISRUPTIONS)
        phases.add(str(command.phase))
        assert list_figures(plan) == expected, describe_state(view)
        assert plan.running == (command.name,)
        summary = str(plan_summary.summarize(plan))
        assert "Karpenter alone" not in summary
        assert "scale-up" not in summary
    assert phases >= {"Pending", "Deleting", "Settling"}
    assert ("Launching" in phases) == bool(first.commands[0].replacements)


def build_command(phase, replacement=None, **status):
    """Return a command that replaces node a by an m5.large."""
    new = {"name": "b", "provisioner": "main", "instanceTypes": ["m5.large"]} | (replacement or {})
    nodes = [{"name": "a", "uid": "Node-a"}]
    spec = {"method": "consolidation", "nodes": nodes, "replacements": [new]}
    command = obj("Node", "consolidation-1", {"creationTimestamp": NOW})
    head = {"apiVersion": "unmoor.dev/v1alpha1", "kind": "Disruption"}
    return command | head | {"spec": spec, "status": {"phase": phase, **status}}


def test_a_node_that_terminates_after_its_command_saves_only_the_difference():
    old = member("a")
    for item in old:
        item["metadata"]["deletionTimestamp"] = NOW
    new = member("b", labels={names.INSTANCE_TYPE: "m5.xlarge"})
    busy = pod("web", "b", {names.DO_NOT_DISRUPT: "true"})
    done = build_command("Succeeded", {"name": new[1]["metadata"]["name"]}, finishedAt=NOW)
    items = [node_pool(), *old, *new, busy, done]

    [command] = plan_commands(items)

    assert (command["disruption"], command["savingPerHour"]) == ("consolidation-1", 0.384 - 0.192)
    for flags in ((), ("-v",)):
        text = read_report(items, "plan", *flags)
        assert "This includes all of consolidation-1, which has already started." in text
        assert "Before the running command 1 280" in text


@pytest.mark.parametrize(
    "replacement",
    [
        {"instanceTypes": ["z9.unknown"]},
        {"provisioner": "deleted"},
        {"requests": {"cpu": "many"}},
        {"requirements": [{"key": "team", "operator": "Near"}]},
    ],
    ids=str,
)
def test_a_replacement_that_cannot_be_launched_is_planned_again(replacement):
    items = [node_pool(), *member("a"), pod("web", "a"), build_command("Pending", replacement)]

    [command] = plan_commands(items)

    assert command["disruption"] == "consolidation-1"
    assert [new["instanceTypes"][0] for new in command["replacements"]] == ["m5.large"]
    assert [move["pod"] for move in command["moves"]] == ["shop/web"]
