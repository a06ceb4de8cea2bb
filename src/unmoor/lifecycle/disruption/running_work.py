"""Taints the nodes that wait, announces their deadlines, and reports malformed restart costs."""

from collections.abc import Container, Iterable, Iterator, Sequence

import msgspec

from unmoor.drain import pods
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EXPIRED
from unmoor.model.kinds import object_ref
from unmoor.policy import max_wait
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_verdicts
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.jobs import running_work
from unmoor.policy.methods import deadlines, registry, waiting
from unmoor.policy.methods.waiting import WaitingNode
from unmoor.policy.schedules import drain_timing
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Proposal
from unmoor.steps.effects import (
    AnyEffect,
    MetricSample,
    Patch,
    Publish,
    patch_if_unchanged,
    patch_metadata,
)
from unmoor.steps.verdict import EVENTUAL_METHODS, Reason, Verdict

MAX_WRITES_PER_PASS = 50


def add_taints(ctx: DisruptionContext, started: Iterable[WaitingNode]) -> Iterator[AnyEffect]:
    for found in [*started][:MAX_WRITES_PER_PASS]:
        node = found.candidate.node
        yield patch_taints(waiting.with_taint(node, ctx.moment), "waiting for its pods to finish")
        message = waiting.describe_start(ctx.view, found, ctx.moment)
        yield Publish(regarding=object_ref(node), reason="WaitingForPods", message=message)


def remove_taints(nodes: Iterable[Node]) -> Iterator[AnyEffect]:
    for node in [*nodes][:MAX_WRITES_PER_PASS]:
        yield patch_taints(waiting.with_taint(node, None), "no longer waiting for its pods")


def update_deadlines(
    ctx: DisruptionContext, verdicts: Iterable[Verdict], patched: Container[str]
) -> Iterator[AnyEffect]:
    """Start and forget waits. Nodes that this step has ``patched`` follow in the next pass."""
    started = [(n, v) for n, v in deadlines.find_started(ctx, verdicts) if n.name not in patched]
    for node, causes in started[:MAX_WRITES_PER_PASS]:
        start = deadlines.build_annotations(node, causes, ctx.moment)
        yield patch_metadata(node, annotations=start, cause="its wait has started")
        for verdict in causes:
            yield Publish(
                regarding=object_ref(node),
                reason="WaitDeadlineSet",
                message=deadlines.describe_deadline(ctx.view, node, verdict, ctx.moment),
                # Most work finishes by itself. The other causes need a person.
                is_warning=verdict.reason is not Reason.RUNNING_WORK,
            )
    written = {node.name for node, _ in started}
    stale = [
        (n, a)
        for n, a in deadlines.find_stale(ctx)
        if n.name not in patched and n.name not in written
    ]
    for node, remaining in stale[:MAX_WRITES_PER_PASS]:
        yield patch_metadata(node, annotations=remaining, cause="a wait has lost its cause")


def kept_volume_gauges(verdicts: Sequence[Verdict]) -> Iterator[MetricSample]:
    """Name the nodes that a local volume keeps without a deadline."""
    all_series: dict[str, str] = {}
    yield MetricSample("deprovisioning_local_volume_hold", all_series, None)
    for name, verdict in deadlines.find_kept(verdicts).items():
        labels = {"node": name, "claim": str(verdict.evidence[max_wait.KEPT_CLAIM])}
        yield MetricSample("deprovisioning_local_volume_hold", labels, 1.0)


def pod_window_gauges(ctx: DisruptionContext, proposal: Proposal) -> Iterator[MetricSample]:
    """Say for how long each node that a pod's window keeps has been drifted or expired."""
    all_series: dict[str, str] = {}
    yield MetricSample("deprovisioning_pod_window_wait_seconds", all_series, None)
    verdicts = (*proposal.verdicts, *_check_skipped_methods(ctx, proposal))
    held = (v for v in verdicts if v.reason is Reason.POD_WINDOW and v.method in EVENTUAL_METHODS)
    for name, verdict in {verdict.subject.name: verdict for verdict in held}.items():
        claim = ctx.candidate_cache.candidates[name].node_claim
        times = filter(None, map(claim.since, (CLAIM_DRIFTED, CLAIM_EXPIRED)))
        due_s = max(map(ctx.moment.since_s, times), default=0.0)
        labels = {
            "node": name,
            "windows_of": str(verdict.evidence[drain_timing.WINDOWS_OF]),
            "has_opening": str(verdict.evidence[drain_timing.HAS_OPENING]).lower(),
        }
        yield MetricSample("deprovisioning_pod_window_wait_seconds", labels, due_s)


def _check_skipped_methods(ctx: DisruptionContext, proposal: Proposal) -> Iterator[Verdict]:
    """Check the windows of pods for the methods that did not run, so that no series has a gap."""
    if not ctx.view.has_pod_windows or ctx.view.identity.is_observing:
        return
    for spec in registry.select_methods(EVENTUAL_METHODS):
        if spec.method in proposal.eligible:
            continue
        scan = spec.screen(ctx, eligibility.scan_pass(ctx, spec.method, spec.should_disrupt))
        holds, rules = (
            HoldContext.for_pass(ctx, spec.method),
            table.select("observe-mode", "pod-windows"),
        )
        yield from find_verdicts(holds, scan.candidates, rules).values()


def patch_taints(node: Node, cause: str) -> Patch:
    body = {"spec": {"taints": msgspec.to_builtins(node.spec.taints) or None}}
    return patch_if_unchanged(node, body, cause=cause)


def report_malformed_costs(
    ctx: DisruptionContext, reported: frozenset[str]
) -> tuple[tuple[Publish, ...], frozenset[str]]:
    """Return one event for each workload and value that is not ``reported``, and the new set."""
    events: dict[str, Publish] = {}
    cache = ctx.candidate_cache
    for node in filter(cache.get_node_claim, cache.nodes):
        for pod in cache.get_work_pods(node.name):
            if problem := running_work.describe_malformed_cost(pod):
                workload = " ".join(pods.get_top_owner(ctx.view, pod))
                event = Publish(
                    regarding=object_ref(pod),
                    reason="InvalidRestartCost",
                    message=f"{workload}: {problem}; {running_work.RESTART_COST_REMEDY}",
                    is_warning=True,
                )
                events.setdefault(
                    f"{workload} {pod.metadata.annotations[names.RESTART_COST]}", event
                )
    new = [key for key in events if key not in reported][:MAX_WRITES_PER_PASS]
    return tuple(events[key] for key in new), reported.intersection(events).union(new)
