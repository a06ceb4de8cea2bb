"""Finds the risks of removing one node, with the code that finds those of a plan."""

from __future__ import annotations

from unmoor.analysis.plan import commands, lost_data
from unmoor.analysis.plan.build import name_workloads
from unmoor.analysis.plan.planner import Planner, PlanScope, count_affordable_passes
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanCommand, PlanRisk
from unmoor.engine.results import SchedulingResult
from unmoor.model.core.node import Node
from unmoor.model.disruption import DisruptedNode
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.types import Command
from unmoor.policy.verdict import Method

WORK_BUDGET = 20_000
"""Limits how long the plan waits for the node, in the units of ``count_affordable_passes``."""


def list_risks(view: View, moment: Moment, node: Node, method: Method) -> tuple[PlanRisk, ...]:
    """Return the risks that ``unmoor plan --node`` names for the node.

    If that plan keeps it, a later one may still remove it, alone or with other nodes. The result is
    then the risks of evicting its pods by ``method``, assuming that they fit elsewhere.
    """
    initial = Projection(view, moment)
    scope = PlanScope(nodes=frozenset({node.name}))
    passes = max(count_affordable_passes(initial, WORK_BUDGET), 1)
    planner = Planner(Projection(initial, moment), scope, max_passes=passes)
    planned = next((command for command in planner if node.name in command.nodes), None)
    command = planned or _assume_removal(initial, node, method)
    subjects = {"/".join(pod.key) for pod in view.pods_on(node.name)}
    lost = lost_data.list_lost(view, command.nodes)
    subjects.update(lost_data.get_subject(local) for on, local in lost if on.name == node.name)
    return tuple(risk for risk in name_workloads(view, command).risks if risk.pod in subjects)


def _assume_removal(view: Projection, node: Node, method: Method) -> PlanCommand:
    moved = (pod.key for pod in view.pods_on(node.name) if is_reschedulable(pod))
    command = Command(
        method=method,
        reason="",
        nodes=(DisruptedNode(node.name, node.uid),),
        plan=SchedulingResult(placements=dict.fromkeys(moved, "")),
    )
    return commands.execute_and_describe(view, command, 0.0, is_estimate=True)
