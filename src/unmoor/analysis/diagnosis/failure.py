"""Finds what is wrong with the new nodes of a rollout, during a halt and in the minutes before."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.recovery import workload_recovery
from unmoor.drain.workloads import workload_health
from unmoor.model.core.meta import parse_key
from unmoor.model.disruption import Disruption, Health
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import PODS
from unmoor.model.message import mentions
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drift import rollout
from unmoor.steps.verdict import Ends, Hold, Reason

REVERT = "if the new template or image is at fault, revert it"
_SYMPTOM_RULES = {"rollout", "replicas", "failed-surge", "workloads-not-recovered", "pdbs"}


class RolloutFailure(NamedTuple):
    """``nodes`` says what fails on each new node. Without ``halt``, that may still recover."""

    cause: str
    remedy: str
    nodes: Mapping[str, str]
    halt: rollout.Halt | None = None

    @property
    def state(self) -> str:
        return "halted" if self.halt else "failing"

    def merge_symptoms(self, holds: Sequence[Hold]) -> list[Hold]:
        """Replace the holds that follow from the failure with a single one.

        Their own remedies, such as relaxing a PDB, would move more pods to the failing nodes.
        """
        others = [h for h in holds if not _is_symptom(h)]
        if len(others) == len(holds):
            return others
        reason = Reason.ROLLOUT_HALTED if self.halt else Reason.ROLLOUT_WAITING
        cause = f"it stays while the rollout is {self.state}"
        return [Hold(reason, cause, self.remedy, Ends.WITH_CAUSE), *others]

    def correct(self, hold: Hold) -> Hold:
        """Give a hold that follows from the failure the same remedy and end as the failure."""
        is_caused = _is_symptom(hold) or hold.reason is Reason.COMMAND_RUNNING
        ends = Ends.WITH_CAUSE if hold.ends is Ends.SOON else hold.ends
        return replace(hold, remedy=self.remedy, ends=ends) if is_caused else hold


def _is_symptom(hold: Hold) -> bool:
    return hold.rule in _SYMPTOM_RULES and hold.ends is not Ends.BY_USER


def find_failure(view: View, moment: Moment, pool: NodePool) -> RolloutFailure | None:
    if halt := rollout.find_halt(view, pool, moment):
        return _describe_halt(view, moment, pool, halt)
    for command, pool_name, result in rollout.judge_open_commands(view, moment):
        if pool_name != pool.name or (isinstance(result, Health) and not result.is_failure):
            continue
        nodes = dict(_list_failing_nodes(view, moment, pool, command))
        if nodes or isinstance(result, Health) or result.is_overdue:
            causes = (f"{cause} on the new node {name}" for name, cause in nodes.items())
            remedy = f"{REVERT}; see unmoor explain disruption/{command.name}"
            return RolloutFailure(next(causes, result.message), remedy, nodes)
    return None


def _describe_halt(
    view: View, moment: Moment, pool: NodePool, halt: rollout.Halt
) -> RolloutFailure:
    """Add the pod's present error, which the recorded result may lack."""
    command, cause = view.disruption(halt.command), halt.health.message
    nodes = dict(_list_failing_nodes(view, moment, pool, command)) if command else {}
    pod = view.all(PODS).get(parse_key(halt.health.pod)) if halt.health.pod else None
    if pod and not pod.is_ready:
        if (error := workload_health.get_start_error(pod)) and not mentions(cause, error):
            cause += f" ({error})"
        nodes.setdefault(pod.node_name, cause)
    return RolloutFailure(cause, f"{REVERT}; otherwise {halt.retry_advice}", nodes, halt)


def _list_failing_nodes(
    view: View, moment: Moment, pool: NodePool, command: Disruption
) -> Iterator[tuple[str, str]]:
    """Yield the new nodes on which a moved pod fails. A pod that is starting does not count."""
    if not rollout.build_judge(view, pool, moment).has_uncleared_failures(command):
        return
    # A workload that was broken before it moved says nothing about the template.
    lost = workload_recovery.find_unrecovered(view, command.moved)
    moved = {pod.key for w in lost for pod in workload_health.list_replicas(view, w.owner.uid)}
    claims = (c for c in view.present_node_claims(pool.name) if not c.has(CLAIM_DRIFTED))
    for node in (node for claim in claims for node in view.nodes_by_provider_id(claim.provider_id)):
        for pod in (pod for pod in view.pods_on(node.name) if pod.key in moved):
            limit_s = workload_health.get_start_limit_s(view, pod)
            cause = workload_health.describe_failure(pod, limit_s, moment)
            if cause and not workload_health.has_new_error(pod, moment):
                yield node.name, cause
                break
