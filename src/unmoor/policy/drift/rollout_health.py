"""Judges a command of a rollout: whether its new nodes, and the pods that it moved, stay ready.

The first row that matches decides. ``unready`` finds what is not ready and times it. A pod's
failure counts against the template if it is on a canary, or if the evicted pods of two workloads
fail after that, unless ``clearing`` shows that the template is not the cause.

| if | then |
|---|---|
| A result is recorded. | It stands, unless ``revise`` finds later evidence. |
| Something has failed that counts against the template. | It fails, and the rollout halts. |
| A pod has failed without halting the rollout, and nothing else is late. | It is inconclusive. |
| Something is not ready yet. | It is undecided. |
| The command was cancelled. | It is inconclusive. |
| The command is running. | It is undecided. |
| No pod has become ready on its new nodes. | It is inconclusive, and another canary follows. |
| It is a canary, and the alert query has fired since. | It fails, and the rollout halts. |
| The bake time has not passed, or a canary's query has no answer. | It is undecided. |
| None of these applies. | The command is healthy. |
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.recovery import workload_recovery
from unmoor.drain.recovery.failed_workloads import MIN_DOWN_S
from unmoor.drain.workloads import workload_health
from unmoor.model.core.meta import parse_key
from unmoor.model.core.node import Node
from unmoor.model.disruption import (
    NOT_RECOVERED,
    Disruption,
    DisruptionPhase,
    Health,
    HealthResult,
)
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS, PODS
from unmoor.model.message import join_clauses
from unmoor.model.moment import MAX_TIME, Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.drift import unready
from unmoor.policy.drift.clearing import TemplateEvidence
from unmoor.policy.drift.unready import Unready
from unmoor.policy.health import alerts

UNTESTED = Health(
    HealthResult.INCONCLUSIVE, "no pod is ready on a node that it launched", untested=True
)


class Undecided(NamedTuple):
    """What a command waits for before it can be judged.

    ``is_overdue``: something has been unready for longer than the bake time, or the command has
    given up on it. ``restarts_bake``: something is unready after the command's end. ``until``:
    when the bake time ends, if nothing is unready.
    """

    message: str
    is_overdue: bool = False
    restarts_bake: bool = False
    until: datetime | None = None


class RolloutJudge:
    """Judges the commands of one pool. ``commands`` are those since its last halt."""

    def __init__(
        self,
        view: View,
        pool: str,
        commands: Sequence[Disruption],
        evidence: TemplateEvidence,
        moment: Moment,
    ) -> None:
        self._view = view
        self._pool = pool
        self._moment = moment
        self._bake_s = view.settings.drift_bake_time_s
        self.commands = commands
        self.evidence = evidence
        self.is_proven = has_healthy_command(commands, pool)
        """Every command is a canary until one has been recorded as healthy."""

    def judge(self, command: Disruption) -> Health | Undecided:
        """Apply the table. Each ``return`` here and in the next two methods is one of its rows."""
        if recorded := command.status.health.get(self._pool):
            return recorded

        is_cancelled = command.phase is DisruptionPhase.CANCELLED
        nodes = unready.list_new_nodes(self._view, command, self._pool)
        if items := self._find_unready(command, () if is_cancelled else nodes):
            return self._judge_unready(command, items)

        if is_cancelled:
            return Health(HealthResult.INCONCLUSIVE, "the command was cancelled")

        if (ended_at := command.ended_at) is None:
            return Undecided(f"disruption {command.name} is running")

        if not self._has_tested_template(command, nodes):
            return UNTESTED

        return self._judge_bake(command, ended_at)

    def _judge_unready(self, command: Disruption, items: list[Unready]) -> Health | Undecided:
        items.sort(key=lambda item: (item.is_surge, item.since, item.health.message))
        failed = [item for item in items if item.has_failed(command, self._bake_s, self._moment)]
        if halting := next(filter(self._halts, failed), None):
            return halting.health

        counted = [item for item in items if not self._is_tolerated(command, item)]
        is_overdue = any(item.is_overdue(self._bake_s, self._moment) for item in counted)
        if failed and not (is_overdue or (counted and not self.is_proven)):
            cause = (
                self._explain_clearing(failed[0]) or f"the cause may lie in {failed[0].workload}"
            )
            return _tolerate(failed[0].health, cause)

        # An overdue command makes the rollout wait. Without that, consolidation could remove the
        # node of the failing pods before they halt it.
        is_overdue |= bool(counted) and command.status.outcome == NOT_RECOVERED
        message = (counted or items)[0].health.message
        return Undecided(message, is_overdue, restarts_bake=command.ended_at is not None)

    def _judge_bake(self, command: Disruption, ended_at: datetime) -> Health | Undecided:
        query = None if self.is_proven else alerts.get_status(self._view, self._moment)
        if query and query.fired_at is not None and query.fired_at >= ended_at:
            message = f"{alerts.SETTING} returned {query.fired} while the canary was baking"
            return Health(HealthResult.ALERT_FIRING, message)

        ready_at = max(ended_at, command.status.last_unready_at or ended_at)
        if self._moment.since_s(ready_at) < self._bake_s:
            until = add_seconds(ready_at, self._bake_s)
            message = (
                f"the new nodes of disruption {command.name} and their pods must stay ready until "
                f"{rfc3339(until)} (unmoor.driftBakeTime)"
            )
            return Undecided(message, until=until)

        # Evicting Prometheus makes the query fail, so an error only delays the result.
        if query and query.error:
            error = join_clauses(query.error, query.advice)
            return Undecided(f"{alerts.SETTING} cannot be answered: {error}")

        return Health(HealthResult.HEALTHY, "its new nodes and their pods stayed ready")

    def _halts(self, item: Unready) -> bool:
        """Return whether its failure halts the rollout. That of a node or DaemonSet always does."""
        if not item.workload:
            return True
        # For a workload whose surge was cleared, other pods have already served as the canary.
        is_canary = not (self.is_proven or self.evidence.has_cleared_surge(item.health.owner))
        others = self._failing_workloads - {item.workload}
        is_second_failure = not item.is_surge and bool(others)
        return (is_canary or is_second_failure) and not self._explain_clearing(item)

    def _is_tolerated(self, command: Disruption, item: Unready) -> bool:
        """Return whether the pod is late, but its failure would not halt the rollout."""
        return self._is_late(command, item) and not self._halts(item)

    def _explain_clearing(self, item: Unready) -> str:
        """Say what clears the template of this failure, or return ""."""
        health = item.health
        return self.evidence.explain(health.owner, is_surge=health.surged) if item.workload else ""

    def _is_late(self, command: Disruption, item: Unready) -> bool:
        is_undecided = self._pool not in command.status.health
        has_failed = is_undecided and item.has_failed(command, self._bake_s, self._moment)
        return has_failed or item.is_overdue(self._bake_s, self._moment)

    @cached_property
    def late_evictions(self) -> list[Unready]:
        """The evicted pods that are late, in commands that are undecided or tolerated a failure."""
        return [
            item
            for command in self.commands
            if (health := command.status.health.get(self._pool)) is None or health.is_tolerated
            for item in self._find_unready(command)
            if item.workload and not item.is_surge and self._is_late(command, item)
        ]

    @cached_property
    def _failing_workloads(self) -> set[str]:
        """The workloads with a late evicted pod for which nothing clears the template."""
        late = self.late_evictions
        return {item.workload for item in late if not self._explain_clearing(item)}

    def _find_unready(self, command: Disruption, nodes: Iterable[Node] = ()) -> list[Unready]:
        return [*unready.find_unready(self._view, command, self._pool, nodes, self._moment)]

    def has_uncleared_failures(self, command: Disruption, nodes: Iterable[Node] = ()) -> bool:
        """Return whether anything is still down for which the template is not cleared."""
        return not all(map(self._explain_clearing, self._find_unready(command, nodes)))

    def list_unready_surges(self, command: Disruption) -> Iterator[Unready]:
        """Yield the pods of a canary's surges that will halt it unless they become ready."""
        if self.is_proven or self._pool in command.status.health or command not in self.commands:
            return
        for item in self._find_unready(command):
            if item.is_surge and item.since < MAX_TIME and self._halts(item):
                yield item

    def judge_before_undo(self, command: Disruption) -> Health | None:
        """Judge the surges of a canary that is being cancelled, since that deletes their pods."""
        for item in self.list_unready_surges(command):
            pod = self._view.all(PODS)[parse_key(item.health.pod)]
            if workload_health.has_failed_to_start(self._view, pod, self._moment):
                return item.health
        return None

    def _has_tested_template(self, command: Disruption, nodes: Sequence[Node]) -> bool:
        new_pods = (pod for node in nodes for pod in self._view.pods_on(node.name))
        has_ready_pod = any(pod.is_ready and not pod.is_daemon_or_static for pod in new_pods)
        if nodes and (has_ready_pod or not command.moved):
            return True
        return _has_used_earlier_canary(self._view, command, self._pool)

    def revise(self, command: Disruption) -> Health | None:
        """Return a new result if a recorded failure has ended or is cleared, or another follows."""
        health = command.status.health[self._pool]
        if health.is_tolerated:
            return self._find_later_failure(command)
        if not (health.is_failure and health.pod):
            return None
        if self.has_uncleared_failures(
            command, unready.list_new_nodes(self._view, command, self._pool)
        ):
            return None
        if self._has_stayed_ready(health.pod):
            message = f"pod {health.pod} became ready late, and stayed ready"
            return Health(HealthResult.HEALTHY, message)
        cause = health.owner and self.evidence.explain(health.owner, is_surge=health.surged)
        return _tolerate(health, cause) if cause else None

    def _find_later_failure(self, command: Disruption) -> Health | None:
        """A canary's drain may go on after one pod's failure was tolerated."""
        if self.is_proven or command not in self.commands:
            return None
        items = self._find_unready(command)
        late = (item for item in items if item.is_overdue(item.timeout_s, self._moment))
        return next((item.health for item in late if self._halts(item)), None)

    def _has_stayed_ready(self, name: str) -> bool:
        view, moment = self._view, self._moment
        pod = view.all(PODS).get(parse_key(name))
        if pod is None or pod.ready_changed_at is None:
            return False
        has_baked = moment.since_s(pod.ready_changed_at) >= self._bake_s
        is_working = has_baked and workload_health.is_reliable(view, pod, moment)
        return is_working and unready.is_on_current_template(view, pod, self._pool)


def has_healthy_command(commands: Iterable[Disruption], pool: str) -> bool:
    results = (command.status.health.get(pool) for command in commands)
    return any(health and health.result is HealthResult.HEALTHY for health in results)


def _tolerate(failure: Health, cause: str) -> Health:
    message = f"{failure.message}, but {cause}"
    return replace(failure, result=HealthResult.INCONCLUSIVE, message=message)


def _has_used_earlier_canary(view: View, command: Disruption, pool: str) -> bool:
    """Return whether a moved pod is ready on a node that stayed empty during its own command.

    kube-scheduler may prefer old nodes to a canary. Later commands then fill it and launch nothing.
    """
    owners = {owner.uid for owner in command.moved}
    return any(
        pod.is_ready and workload_recovery.may_have_moved(command, pod)
        for earlier in view.all(DISRUPTIONS).values()
        if (health := earlier.status.health.get(pool)) and health.is_untested
        if earlier.spec.revisions.get(pool) == command.spec.revisions.get(pool)
        for node in unready.list_new_nodes(view, earlier, pool)
        for pod in view.pods_on(node.name)
        if node.is_ready and (pod.metadata.controller or pod).uid in owners
    )


def judge_outdated(
    view: View, command: Disruption, pool: str, moment: Moment
) -> Health | Undecided | None:
    """Judge a command whose template has been edited since, if its pods are down on its new nodes.

    Those nodes must go anyway, and the edit is probably the fix. So the command fails as soon as a
    pod is late, which lets the next one replace them first.
    """
    health, ended_at = command.status.health.get(pool), command.ended_at
    if not command.has_drained or (health and not health.is_tolerated):
        return None
    open_s = view.settings.drift_bake_time_s + workload_recovery.get_timeout_s(view, command.moved)
    if health is None and ended_at and not moment.is_recent(ended_at, open_s):
        return None
    nodes = unready.list_new_nodes(view, command, pool)
    claims = {node.name: view.node_claim_for_node(node) for node in nodes}
    drifted = {name for name, claim in claims.items() if claim and claim.has(CLAIM_DRIFTED)}
    items = [
        unready.describe_pod(view, command, pod, owner.start_seconds)
        for owner, pod in unready.list_unready_moved(view, command)
        if pod.node_name in drifted
    ]
    if late := [item for item in items if item.is_overdue(MIN_DOWN_S, moment)]:
        return late[0].health
    return Undecided(items[0].health.message, is_overdue=True) if items else None
