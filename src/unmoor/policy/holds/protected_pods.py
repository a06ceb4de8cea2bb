"""Holds a node for a pod that is annotated, has running work, or cannot be moved as it should."""

from collections.abc import Iterator

from unmoor.drain import decision, pods
from unmoor.drain.surges import surge_eligibility
from unmoor.policy import do_not_disrupt, max_wait
from unmoor.policy.context import unsimulated
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.jobs import running_work
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Ends, Hold, Reason, describe_until


def check_readable(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """A pod that cannot be decoded could be protected."""
    for key, error in ctx.view.unreadable_pods_on(candidate.node.name):
        message = pods.explain_unreadable(key, error)
        yield Hold(Reason.UNREADABLE_POD, message.cause, message.remedy, Ends.BY_USER, pods=(key,))


def check_annotations(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    evicted = ctx.list_evictable(candidate)
    for found in do_not_disrupt.find_protected_pods(ctx.view, candidate, evicted, ctx.moment):
        pod, until = found.pod, found.until
        ends = Ends.WITH_CAUSE if pod.runs_to_completion else Ends.BY_USER
        cause = f'pod {"/".join(pod.key)} has the annotation "{found.annotation}"'
        yield Hold(
            Reason.DO_NOT_EVICT,
            cause,
            found.remedy,
            Ends.AT_TIME if until else ends,
            until,
            describe_until(until),
            (pod.key,),
        )


def check_schedulers(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    for pod in ctx.list_evictable(candidate):
        if cause := unsimulated.describe_other_scheduler(ctx.view, pod):
            yield Hold(
                Reason.OTHER_SCHEDULER,
                cause,
                unsimulated.SCHEDULER_REMEDY,
                Ends.BY_USER,
                evidence={"setting": unsimulated.SETTING},
                pods=(pod.key,),
            )


def check_surges(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    if not surge_eligibility.is_possible(ctx.view):
        return
    holds = (
        Hold(
            Reason.SURGE_BLOCKED,
            move.cause,
            "",
            Ends.BY_USER if surge_eligibility.is_misspelled(ctx.view, pod) else Ends.WITH_CAUSE,
            pods=(pod.key,),
            yields_to_max_wait=move.yields_to_max_wait,
        )
        for pod in filter(ctx.cache.may_surge_keep_node, ctx.list_evictable(candidate))
        if (move := decision.decide(ctx.build_move_context(candidate), pod)).reason
        is Reason.SURGE_BLOCKED
    )
    # Only the first few holds are read, and one without a deadline must be among them.
    yield from sorted(holds, key=lambda hold: hold.yields_to_max_wait)


def check_work(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    node = candidate.node
    # A forced drain that waits for other pods anyway also waits for running work, so that the two
    # waits do not add up.
    if node.name in ctx.overridden or not (working := ctx.cache.get_work_pods(node.name)):
        return
    for work in ctx.cache.running_work.find_holds(node, working, ctx.method):
        name = "/".join(work.pod.key)
        yield Hold(
            work.reason,
            f"pod {name} keeps the node: {work.cause}",
            running_work.get_remedy(ctx.view, node, work, ctx.method),
            Ends.WITH_CAUSE,
            work.until,
            {"setting": running_work.SETTING, "pod": name, **describe_until(work.until)},
            (work.pod.key,),
        )


def check_overdue(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """The simulation only approximates the pods of an overdue node, which no saving justifies."""
    view, node, now = ctx.view, candidate.node, ctx.moment.wall
    if not max_wait.is_over(view, node, now):
        return
    if gap := unsimulated.find_first_gap(view, candidate.pods):
        yield Hold(Reason.PODS_UNSCHEDULABLE, gap.cause, "", Ends.WITH_CAUSE)
    elif candidate.pods and max_wait.goes_without_room(view, node, now):
        cause = "it is about to be replaced by expiration or repair"
        yield Hold(Reason.PODS_UNSCHEDULABLE, cause, "", Ends.WITH_CAUSE)
