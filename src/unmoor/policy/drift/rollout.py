"""Derives the stage of a pool's rollout from its Disruptions.

A rollout replaces a pool's drifted nodes with nodes of its current template. While a pool has
drifted nodes, every command that moves pods from it or launches into it records the template's
revision, whatever its method. The latest commands with the current revision decide the stage, so
any change of the template starts again with a canary.

The cause of a halt may lie outside the template, as in a network outage. So a new canary also
starts after a delay that doubles with each failure, provided that the moved pods are ready again.

- A replacement must be ready within ``timing.replacementTimeout``, and a moved pod within
  ``timing.workloadRecoveryTimeout``. Otherwise the rollout halts.
- Once the template is proven, one failing workload holds only its own nodes, and a second one
  halts the rollout. A failed surge takes nothing down, so it does not count.
- A workload whose moved pod has been unready for longer than the bake time and its usual start time
  keeps its other nodes. With two such workloads, no wave starts.
- If ``clearing`` shows that a failure is not the template's, the next canary takes another node.
- After an edit of the template, a command whose pods are late on its new nodes fails at once. Such
  nodes do not wait for the canary of the edited template.
- An unready pod counts only against the command that moved it, and only if its workload has fewer
  ready pods than before, or had no broken one.
- If the pod that halted a rollout becomes ready and stays so for the bake time, its command counts
  as healthy.
- A launch that fails outright, for example for lack of capacity, does not halt the rollout. It only
  backs off.
- The first retry comes ``timing.failedOfferingTTL`` after a halt. If the failed command had moved
  pods, the bake time and the recovery timeout are added to that delay, and those pods must be ready
  again.
- unmoor derives the stage of a rollout from ``spec.revisions`` and ``status.health`` of its
  Disruptions, and keeps those when it prunes the history.
- Nodes are not replaced in one command if that would cost over 5% more than replacing them one by
  one.
- The last command of a rollout launches smaller replacements if they cost at least 5% less, since
  no later command would fill spare room. Like any replacement in a rollout, they may launch as a
  larger type if the cheapest one is not available.
- ``unmoor apply`` does not wait for the bake time.
"""

import hashlib
from collections.abc import Iterable, Iterator
from datetime import datetime
from enum import StrEnum
from itertools import takewhile
from typing import NamedTuple

from unmoor.drain.context import RolloutState, Template
from unmoor.drain.recovery.workload_recovery import get_timeout_s
from unmoor.drain.surges import surge
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, Health, HealthResult
from unmoor.model.karpenter.discovery import get_selectors
from unmoor.model.karpenter.hash import node_class_hash, node_pool_hash
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS
from unmoor.model.memo import by_identity, memoize
from unmoor.model.message import Message
from unmoor.model.moment import MAX_TIME, MIN_TIME, Moment, add_seconds, rfc3339
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy import backoffs
from unmoor.policy.drift.clearing import TemplateEvidence
from unmoor.policy.drift.rollout_health import (
    RolloutJudge,
    Undecided,
    has_healthy_command,
    judge_outdated,
)
from unmoor.policy.drift.static import get_node_class
from unmoor.policy.modes import preconditions
from unmoor.policy.types import Candidate, Command, RemovalRejection
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Reason

REVISION_CHARS = 16


class Stage(StrEnum):
    """How many of a pool's nodes with pods may be replaced."""

    CANARY = "canary"
    """One, since no command has shown yet that the template works."""
    WAITING = "waiting"
    """None, until a command can be judged."""
    WAVE = "wave"
    """As many as the budget allows."""
    HALTED = "halted"
    """None, until the template changes, a user resumes the rollout or a retry is due."""


class Halt(NamedTuple):
    """The failed command that halts a rollout, and how to go on."""

    command: str
    health: Health
    cause: str
    retry_advice: str
    """How a new canary starts if the template stays as it is."""

    @property
    def remedy(self) -> str:
        return (
            f"fix the template{'; otherwise' if self.health.surged else ', or'} {self.retry_advice}"
        )

    @property
    def rejection(self) -> RemovalRejection:
        evidence = {"disruption": self.command}
        return RemovalRejection(Reason.ROLLOUT_HALTED, self.cause, evidence, remedy=self.remedy)


class Rollout(NamedTuple):
    """A pool's stage. ``rejection`` is set in the stages in which no pod may be moved."""

    stage: Stage
    rejection: RemovalRejection | None = None


def has_canary(view: View, pool: NodePool) -> bool:
    is_enabled = view.settings.drift_canary
    return pool.origin.defaults.has_canary if is_enabled is None else is_enabled


@memoize(key=by_identity)
def _is_rolling_out(view: View, pool: NodePool) -> bool:
    claims = view.present_node_claims(pool.name)
    return has_canary(view, pool) and any(c.has(CLAIM_DRIFTED) for c in claims)


@memoize(key=by_identity)
def get_revision(view: View, pool: NodePool) -> str:
    """Return a digest of all that can drift the pool's nodes.

    Karpenter's own hashes are included, since they cover fields that unmoor does not read.
    """
    written = pool.as_written  # Beside Karpenter, the other template changes with the nodes.
    requirements = written.spec.template.spec.requirements
    annotations = pool.metadata.annotations
    parts = [node_pool_hash(written), annotations.get(names.KARPENTER_POOL_HASH, "")]
    parts += sorted(f"{r.key} {r.operator} {sorted(r.values)}" for r in requirements)
    if (node_class := get_node_class(view, pool)) is not None:
        status = node_class.status
        parts += (node_class_hash(node_class), get_selectors(node_class).subject)
        parts.append(node_class.metadata.annotations.get(names.KARPENTER_CLASS_HASH, ""))
        parts += sorted(image.id for image in status.amis or ())
        parts += sorted(subnet.id for subnet in status.subnets or ())
        parts += sorted(group.id for group in status.security_groups or ())
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()[:REVISION_CHARS]


def get_revisions(view: View, command: Command) -> dict[str, str]:
    """Return the revisions that a new command records, by pool."""
    nodes = (view.node(node.name) for node in command.nodes if command.plan.placements)
    involved = {node.node_pool_name for node in nodes if node}
    involved |= {node_claim.node_pool for node_claim in command.replacements}
    pools = filter(None, map(view.node_pool, sorted(involved)))
    return {pool.name: get_revision(view, pool) for pool in pools if _is_rolling_out(view, pool)}


def list_history(view: View, pool: NodePool) -> list[Disruption]:
    """Return the commands of all of the pool's rollouts, newest first."""
    commands = view.sorted(DISRUPTIONS) if has_canary(view, pool) else ()
    recorded = (c for c in commands if pool.name in c.spec.revisions and not c.is_observed)
    return sorted(recorded, key=lambda command: command.sort_key, reverse=True)


def _list_with_revision(view: View, pool: NodePool) -> list[Disruption]:
    """Return the commands since the template changed, newest first."""
    if not (history := list_history(view, pool)):
        return []
    revision = get_revision(view, pool)
    return [*takewhile(lambda c: c.spec.revisions[pool.name] == revision, history)]


def _list_current(view: View, pool: NodePool) -> list[Disruption]:
    """Return the commands since the template changed or a user resumed, newest first."""
    resumed = pool.metadata.annotations.get(names.RESUME_ROLLOUT)
    return [*takewhile(lambda c: c.name != resumed, _list_with_revision(view, pool))]


def _list_failures(commands: Iterable[Disruption], pool: NodePool) -> list[Disruption]:
    results = ((command, command.status.health.get(pool.name)) for command in commands)
    return [command for command, health in results if health and health.is_failure]


def _get_retry_time(view: View, failures: list[Disruption], share: float = 1.0) -> datetime | None:
    """Return when this ``share`` of the delay ends, or None while a failed command still drains."""
    delay_s = share * backoffs.get_halt_rule(view).get_delay_s(len(failures))
    times = []
    for command in failures:
        if (ended_at := command.ended_at) is None:
            return None
        # A command that has moved pods can be judged a failure this long after its end.
        judged_s = view.settings.drift_bake_time_s + get_timeout_s(view, command.moved)
        times.append(add_seconds(ended_at, delay_s + (judged_s if command.has_drained else 0.0)))
    return max(times, default=None)


def _list_since_halt(view: View, current: list[Disruption], pool: NodePool) -> list[Disruption]:
    """Return the commands that started after the last halt, or all if there was none.

    A command counts if it started after the middle of the delay, which allows for clock skew
    between the API server and unmoor.
    """
    if not (failures := _list_failures(current, pool)):
        return current
    middle = _get_retry_time(view, failures, share=0.5)
    return [c for c in current if middle and middle < (c.metadata.creation_timestamp or MIN_TIME)]


def find_halt(view: View, pool: NodePool, moment: Moment) -> Halt | None:
    current = _list_current(view, pool)
    if not (failures := _list_failures(current, pool)):
        return None
    retry_at = _get_retry_time(view, failures)
    # Once a retry drains, pods that are starting on new nodes count for that command instead.
    if any(command.has_drained for command in _list_since_halt(view, current, pool)):
        return None
    is_due = retry_at is not None and retry_at <= moment.wall
    if is_due and not any(map(build_judge(view, pool, moment).has_uncleared_failures, failures)):
        return None
    failed = failures[0]
    health = failed.status.health[pool.name]
    cause = f"the rollout of {pool.display_name} is halted after {failed.name}: {health.message}"
    when = rfc3339(retry_at.replace(microsecond=0)) if retry_at else "this drain and a backoff"
    retry_advice = (
        f"wait: a new canary starts after {when}, once all moved pods are ready; to try again "
        f"now, run unmoor rollout resume {pool.display_ref}, or kubectl "
        f"annotate --overwrite {pool.display_ref} {names.RESUME_ROLLOUT}={current[0].name}"
    )
    if health.surged:
        retry_advice = (
            "the workload is at fault, or its new pod waits for the old one, which still serves; "
            f"wait for a new canary after {when}, or, only if the template is good, run unmoor "
            f"rollout resume {pool.display_ref}, after which unmoor.maxWait may evict the old pod"
        )
    return Halt(failed.name, health, cause, retry_advice)


def find_unresolved_failure(view: View, pool: NodePool, moment: Moment) -> Disruption | None:
    """Return the command that halts the rollout, or that did until a retry which has not passed."""
    if not (failures := _list_failures(_list_current(view, pool), pool)):
        return None
    is_retrying = _is_rolling_out(view, pool) and not build_judge(view, pool, moment).is_proven
    return failures[0] if is_retrying or find_halt(view, pool, moment) else None


def passes_halt(method: Method, candidate: Candidate) -> bool:
    """Return whether the node is repaired during a halt, because it has the new template already.

    Its replacement is no worse, and the halt may be waiting for the unready pods on this very node.
    """
    return method is Method.REPAIR and not candidate.node_claim.has(CLAIM_DRIFTED)


def passes_wait(view: View, method: Method, node: Node, state: Rollout) -> bool:
    """Return whether the node is replaced while the rollout waits for the result of a command.

    Even a bad node waits until Karpenter has read an edit, or it would get the bad image again.
    """
    evidence = state.rejection.evidence if state.rejection else {}
    awaits_command = state.stage is Stage.WAITING and "disruption" in evidence
    return awaits_command and method in EVENTUAL_METHODS and is_bad_node(view, node)


def get_rollout(view: View, pool: NodePool, moment: Moment) -> Rollout | None:
    """Return the pool's rollout, or None if it has none or does not use canaries."""
    if halt := find_halt(view, pool, moment):
        return Rollout(Stage.HALTED, halt.rejection)
    if not _is_rolling_out(view, pool):
        return None
    if rejection := _check_recent_edit(view, pool, moment):
        return Rollout(Stage.WAITING, rejection)
    judge = build_judge(view, pool, moment)
    results = {c.name: judge.judge(c) for c in judge.commands}
    results |= {c.name: result for c, result in _judge_outdated_commands(view, pool, moment)}
    is_proven = any(map(_is_healthy, results.values()))
    for name, result in results.items():
        if isinstance(result, Undecided):
            is_blocking, until = result.is_overdue or not is_proven, result.until
        else:
            is_blocking, until = result.is_failure, None  # The failure is about to be recorded.
        if is_blocking:
            subject = "its last wave" if is_proven else "its canary"
            message = f"the rollout of {pool.display_name} waits for {subject}: {result.message}"
            evidence = {"disruption": name} | ({"until": rfc3339(until)} if until else {})
            rejection = RemovalRejection(Reason.ROLLOUT_WAITING, message, evidence)
            return Rollout(Stage.WAITING, rejection)
    return Rollout(Stage.WAVE if is_proven else Stage.CANARY)


def find_failing_workloads(view: View, pool: NodePool, moment: Moment) -> dict[str, str]:
    """Return the workloads that are short of pods on a proven template, each with a message."""
    judge = build_judge(view, pool, moment)
    late = judge.late_evictions if judge.is_proven else ()
    return {item.workload: item.health.message for item in late}


def explain_stale_node_class(view: View, pool: NodePool) -> Message | None:
    """Say why the pool's rollout waits for the status of its node class, if it does.

    That wait has an alert instead of a deadline, since replacements would get the very image that
    the edit retires.
    """
    node_class = get_node_class(view, pool)
    if node_class is None or not (node_class.is_status_stale and _is_rolling_out(view, pool)):
        return None
    return Message(
        f"the rollout of {pool.display_name} waits until the status of {node_class.subject} is for "
        f"its latest edit, generation {node_class.metadata.generation}",
        f"if that takes minutes, see kubectl describe {node_class.subject}, and the log of its "
        "controller",
    )


def _check_recent_edit(view: View, pool: NodePool, moment: Moment) -> RemovalRejection | None:
    """Give Karpenter time to hash an edited template, and to mark the nodes of the previous one.

    The hash changes the revision again, so an earlier canary would never be judged. The same goes
    for the status of an edited node class.
    """
    if stale := explain_stale_node_class(view, pool):
        return RemovalRejection.from_message(Reason.ROLLOUT_WAITING, stale)
    read_at = get_mode(view.identity).get_template_read_at(view, pool)
    if read_at is None or (left_s := read_at - moment.mono) <= 0:
        return None
    message = f"the rollout of {pool.display_name} waits for Karpenter to read its template"
    evidence = {"until": rfc3339(add_seconds(moment.wall, left_s))}
    return RemovalRejection(Reason.ROLLOUT_WAITING, message, evidence)


def _is_healthy(result: Health | Undecided | None) -> bool:
    return isinstance(result, Health) and result.result is HealthResult.HEALTHY


def build_judge(view: View, pool: NodePool, moment: Moment) -> RolloutJudge:
    since_halt = _list_since_halt(view, _list_current(view, pool), pool)
    evidence = TemplateEvidence(view, pool, _list_with_revision(view, pool), moment)
    return RolloutJudge(view, pool.name, since_halt, evidence, moment)


def describe_for_drain(
    view: View, node: Node, command: Disruption | None, moment: Moment
) -> RolloutState:
    """Return the worst state of the rollouts that the node's pods may move into."""
    own = view.node_pool(node.node_pool_name) if view.identity.runs_commands else None
    if command is None and (own is None or preconditions.check_disruption(view, own)):
        return RolloutState(is_adopted=False)
    pools = map(view.node_pool, [node.node_pool_name, *(command.spec.revisions if command else ())])
    states = (_describe_pool(view, pool, node, command, moment) for pool in pools if pool)
    return min(
        states, key=lambda s: (not s.has_unready_surges, s.template.value), default=RolloutState()
    )


def _describe_pool(
    view: View, pool: NodePool, node: Node, command: Disruption | None, moment: Moment
) -> RolloutState:
    if not _is_rolling_out(view, pool):
        return RolloutState(Template.FAILED if find_halt(view, pool, moment) else Template.PASSED)
    judge = build_judge(view, pool, moment)
    if judge.is_proven:
        return RolloutState()
    has_unready_surges = command is not None and any(judge.list_unready_surges(command))
    if _list_failures(_list_current(view, pool), pool):
        return RolloutState(Template.FAILED, has_unready_surges)
    evidence = judge.evidence
    # A workload that cannot move may be on every canary, and leave all of them inconclusive.
    if evidence.has_baked_pod():
        return RolloutState(Template.PASSED, has_unready_surges)
    owners = {surge.get_replica_set_uid(view, pod) for pod in view.pods_on(node.name)}
    cleared = (uid for uid in owners if evidence.has_standbys(uid) or evidence.is_overruled(uid))
    return RolloutState(Template.UNTESTED, has_unready_surges, frozenset(cleared))


def has_drained(view: View, node: Node) -> bool:
    """Return whether a finished command has drained the node since its template changed."""
    if (pool := view.node_pool(node.node_pool_name)) is None:
        return False
    finished = (command for command in _list_with_revision(view, pool) if command.is_finished)
    return any(ref.uid == node.uid for c in finished if c.has_drained for ref in c.spec.nodes)


def judge_before_undo(view: View, command: Disruption, moment: Moment) -> dict[str, Health]:
    """Return the failures, by pool, that must be recorded when the command's drain is cancelled."""
    pools = filter(None, map(view.node_pool, command.spec.revisions))
    results = {p.name: build_judge(view, p, moment).judge_before_undo(command) for p in pools}
    return {name: health for name, health in results.items() if health}


def _judge_outdated_commands(
    view: View, pool: NodePool, moment: Moment
) -> Iterator[tuple[Disruption, Health | Undecided]]:
    history = list_history(view, pool)
    revision = get_revision(view, pool) if history else ""
    for command in (c for c in history if c.spec.revisions[pool.name] != revision):
        if result := judge_outdated(view, command, pool.name, moment):
            yield command, result


def describe_outdated_failure(view: View, command: Disruption) -> str:
    """Describe the command's failure on a template that has been edited since, or return ""."""
    for name, health in command.status.health.items():
        pool = view.node_pool(name) if health.is_failure else None
        if pool and command.spec.revisions.get(name) != get_revision(view, pool):
            return f"{health.message}, and the template of {pool.display_name} has changed since"
    return ""


def has_restarted_since(view: View, command: Disruption) -> bool:
    """Return whether the command halted a rollout that was resumed, or whose template changed."""
    halted = (name for name, health in command.status.health.items() if health.is_failure)
    pools = filter(None, map(view.node_pool, halted))
    return any(command not in _list_current(view, pool) for pool in pools)


def judge_open_commands(
    view: View, moment: Moment
) -> Iterator[tuple[Disruption, str, Health | Undecided]]:
    """Yield the commands whose result for a pool is open or has changed, with pool and result."""
    for pool in view.sorted(NODE_POOLS):
        judge = build_judge(view, pool, moment)
        for command in _list_current(view, pool):
            if pool.name not in command.status.health:
                yield command, pool.name, judge.judge(command)
            elif health := judge.revise(command):
                yield command, pool.name, health
        for command, result in _judge_outdated_commands(view, pool, moment):
            yield command, pool.name, result


def _find_bad_start(history: list[Disruption], pool: NodePool) -> Disruption | None:
    """Return the first command of the latest revision that failed."""
    if not (failures := _list_failures(history, pool)):
        return None
    failed = failures[0]
    revision, older = failed.spec.revisions[pool.name], history[history.index(failed) :]
    return [*takewhile(lambda c: c.spec.revisions[pool.name] == revision, older)][-1]


def get_bad_template_time(view: View, pool: NodePool) -> datetime | None:
    """Return when the latest failed rollout began. Newer drifted nodes have its template."""
    first = _find_bad_start(list_history(view, pool), pool)
    return first.metadata.creation_timestamp if first else None


def is_bad_node(view: View, node: Node) -> bool:
    """Return whether pods are down on the node, and its template has failed and been edited since.

    A failure is over once a later command has been healthy, unless that was on the current
    template, whose rollout is still replacing the bad nodes. A node that has a ready pod counts
    only if a failed command launched it, and another pod has been down ever since. The age of a
    node is weak evidence of its template, so it counts only if no pod is ready.
    """
    pool, claim = view.node_pool(node.node_pool_name), view.node_claim_for_node(node)
    live = (pod for pod in view.pods_on(node.name) if not (pod.is_terminal or pod.is_deleting))
    pods = [pod for pod in live if not pod.is_daemon_or_static]
    down_since = [pod.ready_changed_at or pod.created_at for pod in pods if not pod.is_ready]
    if not (pool and claim and claim.has(CLAIM_DRIFTED) and down_since):
        return False
    revision, history = get_revision(view, pool), list_history(view, pool)
    outdated = [c for c in history if c.spec.revisions[pool.name] != revision]
    failures = _list_failures(
        takewhile(lambda c: not has_healthy_command([c], pool.name), outdated), pool
    )
    is_all_down = len(down_since) == len(pods)
    for command in failures:
        if any(new.name == claim.name for new in command.replacements):
            return is_all_down or min(down_since) <= (_get_retry_time(view, [command]) or MAX_TIME)
    first = _find_bad_start(outdated, pool) if failures else None
    if first is None or first.spec.revisions[pool.name] != outdated[0].spec.revisions[pool.name]:
        return False  # A newer node may have a template that came after the failed one.
    return is_all_down and claim.created_at >= first.created_at
