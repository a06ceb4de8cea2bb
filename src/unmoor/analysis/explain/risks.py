"""Finds the risks of removing one node, with the code that finds those of a plan."""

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
from unmoor.steps.verdict import Method

WORK_BUDGET = 20_000
"""Limits how long each plan waits for the node, in the units of ``count_affordable_passes``."""


def list_risks(view: View, moment: Moment, node: Node, method: Method) -> tuple[PlanRisk, ...]:
    """Return the risks that ``unmoor plan`` names for the node, with and without ``--node``.

    They differ if the whole plan removes the node together with others, such as those with the
    remaining replicas of a workload. If the node's own plan keeps it, a later one may still remove
    it. Its risks are then those of evicting its pods by ``method``, assuming that they fit
    elsewhere. In a large cluster, ``WORK_BUDGET`` covers only the whole plan's first commands.
    """
    initial = Projection(view, moment)
    passes = count_affordable_passes(initial, WORK_BUDGET)
    with_others = _find_removal(initial, node, PlanScope(), passes) if passes else None
    alone = _find_removal(initial, node, PlanScope(nodes=frozenset({node.name})), max(passes, 1))
    risks = _select_risks(view, node, with_others) if with_others else []
    named = {(risk.kind, risk.pod) for risk in risks}
    others = _select_risks(view, node, alone or _assume_removal(initial, node, method))
    return (*risks, *(risk for risk in others if (risk.kind, risk.pod) not in named))


def _select_risks(view: View, node: Node, command: PlanCommand) -> list[PlanRisk]:
    """Return the command's risks for the pods and the local volumes of one of its nodes."""
    subjects = {"/".join(pod.key) for pod in view.pods_on(node.name)}
    lost = lost_data.list_lost(view, command.nodes)
    subjects.update(lost_data.get_subject(local) for on, local in lost if on.name == node.name)
    return [risk for risk in name_workloads(view, command).risks if risk.pod in subjects]


def _find_removal(
    initial: Projection, node: Node, scope: PlanScope, max_passes: int
) -> PlanCommand | None:
    planner = Planner(Projection(initial, initial.moment), scope, max_passes=max_passes)
    return next((command for command in planner if node.name in command.nodes), None)


def _assume_removal(view: Projection, node: Node, method: Method) -> PlanCommand:
    moved = (pod.key for pod in view.pods_on(node.name) if is_reschedulable(pod))
    command = Command(
        method=method,
        reason="",
        nodes=(DisruptedNode(node.name, node.uid),),
        plan=SchedulingResult(placements=dict.fromkeys(moved, "")),
    )
    return commands.execute_and_describe(view, command, 0.0, is_estimate=True)
