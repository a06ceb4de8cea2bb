"""Lists what is wrong in the cluster. Each check starts from a symptom, and then seeks its cause.

| symptom | module |
|---|---|
| pods stay Pending, or a workload stays below its floor | ``workloads`` |
| a pool is not ready, or its launches or its rollout fail | this one |
| a due node makes no progress without a hold | ``progress`` |
| a setting is misconfigured | this one |
| a node is down, or its removal is stuck | ``nodes`` |
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from unmoor.analysis.diagnosis import launches
from unmoor.analysis.diagnosis.failure import RolloutFailure
from unmoor.analysis.diagnosis.pending import PendingCauses
from unmoor.analysis.mistakes.objects import list_mistakes
from unmoor.analysis.mistakes.types import MINOR_RULES, Mistake
from unmoor.analysis.mistakes.unread import check_unadopted_pools
from unmoor.analysis.status import nodes, progress, workloads
from unmoor.analysis.status.schema import ProblemKind, SetupProblem, build_problem
from unmoor.analysis.status.setup import (
    IGNORED,
    INPUT,
    UNMOOR,
    Setup,
    check_self_report,
    find_stopped_provisioner,
)
from unmoor.model.config import commitments
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import CONFIG_MAPS, NODE_POOLS, PODS
from unmoor.model.message import Message
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.node_holds import NodeHolds
from unmoor.steps.verdict import EVENTUAL_METHODS


def list_problems(
    ctx: DisruptionContext,
    setup: Setup,
    held: Sequence[NodeHolds],
    due: Sequence[NodeHolds],
    rollouts: Mapping[str, RolloutFailure],
) -> list[SetupProblem]:
    """``held`` has the holds of each node, and ``due`` the due nodes that have none."""
    view, moment = ctx.view, ctx.moment
    problems = [*nodes.list_problems(ctx, held), *_list_rollout_problems(view, rollouts)]
    must_go = (found for found in held if found.is_triggered and found.method in EVENTUAL_METHODS)
    replacing = {found.candidate.node_pool.name for found in must_go}
    checked = ((p, _check_pool(ctx, p, rollouts, replacing)) for p in setup.list_pools(view))
    failures = {pool.display_ref: cause for pool, cause in checked if cause}
    findings = _check_workloads(ctx, setup, problems, failures)
    problems += workloads.build_problems(moment, findings)
    named = {ref for f in findings if not f.is_long_standing(moment) for ref in f.pool_refs}
    for ref, cause in failures.items():
        if ref not in named:
            problems.append(build_problem(ProblemKind.LAUNCH, cause, [ref]))
    unexplained = [
        due_node
        for due_node in due
        if setup.get_owner((pool := due_node.candidate.node_pool).name) == UNMOOR
        if pool.name not in rollouts and pool.display_ref not in failures
    ]
    if not check_self_report(view, setup.installation, moment.wall):
        problems += progress.list_problems(ctx, unexplained, setup.controller)
    problems += progress.list_interference(held)
    return [*problems, *_check_settings(view, setup)]


def _list_rollout_problems(
    view: View, rollouts: Mapping[str, RolloutFailure]
) -> Iterator[SetupProblem]:
    for name, failure in rollouts.items():
        cause = f"the rollout of pool {name} is {failure.state}: {failure.cause}"
        failing = (pod for node in failure.nodes for pod in view.pods_on(node) if not pod.is_ready)
        refs = (str(view.pool_ref(name)), *nodes.list_owners(view, failing))
        yield build_problem(ProblemKind.ROLLOUT, Message(cause, failure.remedy), refs)


def _check_pool(
    ctx: DisruptionContext,
    pool: NodePool,
    failing_rollouts: Collection[str],
    replacing: Collection[str],
) -> Message | None:
    """``replacing`` names the pools with a node that must go.

    The problem of a failing rollout already says what is wrong with the pool's new nodes.
    """
    view, moment = ctx.view, ctx.moment
    if pool.name in failing_rollouts:
        return launches.check_readiness(view, moment, pool)
    claims = view.present_node_claims(pool.name)
    stuck = filter(None, (launches.check_claim(view, moment, claim) for claim in claims))
    if pool.name in replacing:
        return launches.find_replacement_failure(view, moment, pool) or next(stuck, None)
    failure = launches.find_launch_failure(view, moment, pool) or next(stuck, None)
    return failure or launches.check_deletions(view, moment, pool)


def _check_workloads(
    ctx: DisruptionContext,
    setup: Setup,
    known: Sequence[SetupProblem],
    failures: Mapping[str, Message],
) -> list[workloads.Finding]:
    """Leave out a workload that has its floor, if a failing surge or rollout names it already."""
    view, moment = ctx.view, ctx.moment
    if any(gap.kind == INPUT for gap in setup.gaps) and not view.all(PODS):
        return []  # The pods could not be read.
    pending = PendingCauses(view, moment, find_stopped_provisioner(view, moment, setup))
    down = {node.name for node, _ in ctx.get_cached(nodes.find_outages)}
    kinds = {ProblemKind.SURGE, ProblemKind.ROLLOUT}
    named = {ref for problem in known if problem.kind in kinds for ref in problem.objects}
    return [
        finding._replace(pool_refs=tuple(r for r, c in failures.items() if c == finding.cause))
        for finding in workloads.WorkloadCheck(view, moment, pending, down).list_findings()
        if finding.is_below_floor or finding.ref not in named
    ]


def _check_settings(view: View, setup: Setup) -> Iterator[SetupProblem]:
    """Of the minor mistakes, only the keys that a pool ignores are for the headline."""
    pools = {pool.display_ref for pool in view.sorted(NODE_POOLS)}
    mistakes = list_mistakes(view)
    if problem := view.settings.commitments.problem:
        subject = str(CONFIG_MAPS.ref(view.identity.settings_name, view.identity.namespace))
        cause = f"{commitments.SETTING} is invalid: {problem}"
        mistakes.append(Mistake("commitments-invalid", subject, cause, "correct it"))
    minor = [*check_unadopted_pools(view, setup.karpenter_pools.values())]
    for mistake in mistakes:
        is_pool_key = mistake.rule == "key-ignored" and mistake.subject in pools
        if mistake.rule in MINOR_RULES and not is_pool_key:
            minor.append(mistake)
            continue
        # There is only one ConfigMap with settings, and its long name would fill the headline.
        place = "" if mistake.rule == "setting-invalid" else f" of {mistake.subject}"
        cause = f"a setting{place} is misconfigured: {mistake.cause}"
        yield build_problem(ProblemKind.SETTING, Message(cause, mistake.remedy), [mistake.subject])
    yield from _group_ignored(minor)


def _group_ignored(mistakes: Sequence[Mistake]) -> Iterator[SetupProblem]:
    subjects: dict[tuple[str, str], list[str]] = {}
    for mistake in mistakes:
        subjects.setdefault((mistake.cause, mistake.remedy), []).append(mistake.subject)
    for (cause, remedy), refs in subjects.items():
        yield SetupProblem(IGNORED, f"{format_names(refs)}: {cause}", remedy, objects=tuple(refs))
