"""Turns a simulation into a human-readable timeline.

It observes changes in the store and the records of the controller's steps, and keeps the counts for
the final summary.
"""

import math
import re
from collections import Counter
from collections.abc import Callable, Hashable
from http import HTTPStatus
from typing import Any

import msgspec

from unmoor.app.observability.logging import Deduplicator
from unmoor.lifecycle.node_claim.registration import STARTUP_TAINTS_EXIST
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.cluster import Instance
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import NOT_RECOVERED, Disruption, DisruptionPhase
from unmoor.model.formatting import format_names, format_usd_per_h, pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_INITIALIZED, NodeClaim
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.policy.shutdown.out_of_service_taint import get_out_of_service_taints, read_taint_record
from unmoor.policy.shutdown.status import is_announced_by_kubelet
from unmoor.runtime.ports import ApiError, Clock
from unmoor.runtime.trace import EffectOutcome, StepRecord
from unmoor.sim.demo import stages
from unmoor.sim.demo.cost_report import CostTracker
from unmoor.sim.demo.unused_node_claims import UnusedNodeClaimTracker
from unmoor.steps.effects import Create, Delete, Evict, Nominate, Publish
from unmoor.steps.verdict import Method, Reason, Verdict

KARPENTER = "karpenter"
REPEAT_INTERVAL_S = 300.0
"""An ongoing wait is reported again after this long, so that it does not look forgotten."""
_NUMBER = re.compile(r"\d+")
MAX_REMOVED_NODES = 1_000
_NODE_COUNT_PREFIX = re.compile(r"^(0/\d+ nodes are available: )?(\d+ )?")
"""The node counts in kube-scheduler's FailedScheduling message."""
DEDUPE_HISTORY = 8
"""The number of messages remembered per subject, so that alternating ones are reported once
each.
"""


class TimelineEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """One event, ``at_s`` seconds after the start.

    ``is_provisioning`` marks the creation or launch of a NodeClaim for pending pods.
    ``is_highlight`` marks what the demo prints without ``--verbose``, in addition to warnings.
    """

    at_s: float
    actor: str = msgspec.field(name="who")
    text: str
    is_warning: bool = False
    is_provisioning: bool = msgspec.field(default=False, name="is_purchase")
    is_highlight: bool = False


def unschedulable_message(pod: Pod) -> str:
    """Return the scheduler's message for an unschedulable pod, or "" for any other pod."""
    cond = find_condition(pod.status.conditions, "PodScheduled")
    is_pending = not pod.node_name and not pod.is_deleting
    return cond.message if is_pending and cond is not None and cond.status == "False" else ""


class Timeline:
    """Builds the timeline.

    Subscribe ``on_change`` to a store, and register ``on_step`` as an observer of the controller.
    """

    def __init__(
        self,
        clock: Clock,
        types: dict[str, InstanceType],
        on_entry: Callable[[TimelineEntry], None],
        provisioner: str = "unmoor",
    ) -> None:
        """``on_entry`` receives each entry. The timeline starts at 0 on ``clock``.

        ``provisioner`` is the actor that launches and terminates the nodes.
        """
        self._provisioner = provisioner
        self.costs = CostTracker()
        self.node_claim_usage = UnusedNodeClaimTracker()
        self.counts: Counter[str] = Counter()
        self.empty_since: dict[str, float] = {}
        self.deletion_requested_at: dict[str, float] = {}
        self.removed_at: dict[str, float] = {}
        self.node_pool_by_node: dict[str, str] = {}
        self._clock = clock
        self._types = types
        self._on_entry = on_entry
        self._blocked_pods: set[str] = set()
        self._warnings = Deduplicator(DEDUPE_HISTORY)
        self._scheduling_failures = Deduplicator(DEDUPE_HISTORY)
        """Deduplicates the scheduler's messages per workload."""
        self._crashes: set[str] = set()

    @property
    def at_s(self) -> float:
        """Seconds since the start."""
        return self._clock.now().mono

    def add(self, actor: str, text: str, *, is_warning: bool = False) -> None:
        self._on_entry(TimelineEntry(round(self.at_s, 1), actor, text, is_warning))

    def highlight(self, actor: str, text: str) -> None:
        """Add an entry that the demo prints even without ``--verbose``."""
        self._on_entry(TimelineEntry(round(self.at_s, 1), actor, text, is_highlight=True))

    def _add_provisioning(self, actor: str, text: str, *, is_for_pods: bool = True) -> None:
        self._on_entry(TimelineEntry(round(self.at_s, 1), actor, text, is_provisioning=is_for_pods))

    # Changes in the cluster.

    def on_change(self, old: Any | None, new: Any | None) -> None:
        match new or old:
            case Node():
                self._on_node_change(old, new)
            case Pod():
                self._on_pod_change(old, new)
            case NodeClaim():
                self._on_node_claim_change(old, new)
            case Disruption():
                self._on_disruption_change(old, new)
            case Instance():
                self._on_instance_change(old, new)
            case _:
                return

    def _on_node_claim_change(self, old: NodeClaim | None, new: NodeClaim | None) -> None:
        if new is None:
            if old is not None:
                self.node_claim_usage.node_claim_deleted(old.name)
            return
        is_awaiting_pods = self.node_claim_usage.is_awaiting_pods(new.name)
        if new.node_name and (old is None or not old.node_name):
            self.node_claim_usage.node_claim_registered(new.name, new.node_name)
        if new.provider_id and (old is None or not old.provider_id):
            self.counts["launches"] += 1
            price, book = self._look_up_price(new)
            self.costs.start(new.provider_id, self.at_s, price)
            offering = f"{new.instance_type} in {new.zone}, {new.capacity_type}"
            text = f"launched {new.name}: {offering}, {format_usd_per_h(price, book)}"
            self._add_provisioning(self._provisioner, text, is_for_pods=is_awaiting_pods)
        self._report_startup_taints(new)
        drifted = new.condition(CLAIM_DRIFTED)
        if drifted is not None and drifted.is_true and not (old and old.has(CLAIM_DRIFTED)):
            subject = f"node {new.node_name}" if new.node_name else new.display_name
            text = f"{subject} has drifted, {drifted.reason}: {drifted.message}"
            self.add(self._provisioner, text)
        if new.is_empty and (old is None or not old.is_empty):
            self.empty_since[new.node_name] = self.at_s
            self.node_pool_by_node[new.node_name] = new.node_pool_name
            detail = "" if self.node_claim_usage.is_used(new.node_name) else " (never used)"
            timer = new.terms.empty_ttl
            self.add(
                self._provisioner, f"node {new.node_name} is empty{detail}; {timer} starts now"
            )
        if old is not None and old.is_empty and not new.is_empty:
            self.empty_since.pop(new.node_name, None)

    def _report_startup_taints(self, node_claim: NodeClaim) -> None:
        """Warn that startup taints keep pods off the node, unless the claim is being deleted."""
        if node_claim.is_deleting:
            return
        condition = find_condition(node_claim.status.conditions, CLAIM_INITIALIZED)
        if condition is None or condition.reason != STARTUP_TAINTS_EXIST:
            return
        if self._is_due((node_claim.name, condition.reason), condition.message):
            text = f"{node_claim.name} is not initialized yet: {condition.message}"
            self.add(self._provisioner, text, is_warning=True)

    def _on_node_change(self, old: Node | None, new: Node | None) -> None:
        if new is None:
            if old is not None:
                self._record_removal(old.name)
                self.node_claim_usage.node_deleted(old.name)
                self.add("cluster", f"node {old.name} was removed")
            return
        if new.is_initialized and (old is None or not old.is_initialized):
            zone = new.metadata.labels.get(names.ZONE, "?")
            self.add("cluster", f"node {new.name} in {zone} is initialized")
        elif old and old.is_initialized and old.is_ready != new.is_ready and not new.is_deleting:
            # A deleted node turns NotReady while its instance terminates, which is no fault.
            state = "is ready again" if new.is_ready else _describe_not_ready(new)
            self.add("cluster", f"node {new.name} {state}", is_warning=not new.is_ready)
        if old is not None:
            self._report_out_of_service(old, new)
        if new.is_deleting and (old is None or not old.is_deleting):
            self.deletion_requested_at[new.name] = self.at_s
        if new.is_cordoned and old is not None and not old.is_cordoned:
            is_own_cordon = names.CORDONED in new.metadata.annotations
            text = f"cordoned {new.name}" if is_own_cordon else f"node {new.name} is cordoned"
            self.add("unmoor" if is_own_cordon else "cluster", text)

    def _report_out_of_service(self, old: Node, new: Node) -> None:
        if get_out_of_service_taints(old) and not get_out_of_service_taints(new):
            self.add("cluster", f"node {new.name} is no longer tainted out-of-service")
        elif get_out_of_service_taints(new) and not get_out_of_service_taints(old):
            if (record := read_taint_record(new)) and record != read_taint_record(old):
                self.add("unmoor", f"tainted {new.name} out-of-service: {record.proof}")
            else:
                self.add("cluster", f"node {new.name} is tainted out-of-service")

    def _record_removal(self, node: str) -> None:
        """Record a removed node, and drop the oldest one once there are too many."""
        self.counts["nodes removed"] += 1
        self.removed_at.pop(node, None)  # A reused name moves to the end of the order.
        self.removed_at[node] = self.at_s
        if len(self.removed_at) > MAX_REMOVED_NODES:
            oldest = next(iter(self.removed_at))
            for table in (
                self.removed_at,
                self.deletion_requested_at,
                self.empty_since,
                self.node_pool_by_node,
            ):
                table.pop(oldest, None)

    def _on_pod_change(self, old: Pod | None, new: Pod | None) -> None:
        pod = new or old
        if pod is None or pod.is_daemon_or_static:
            return
        name = f"{pod.namespace}/{pod.name}"
        if new is None:
            origin = f"from {pod.node_name}" if pod.node_name else "while pending"
            self.add("cluster", f"pod {name} was deleted {origin}")
        elif new.is_ready and (old is None or not old.is_ready):
            self.add("cluster", f"pod {name} is ready on {new.node_name}")
        elif new.is_terminal and not new.is_deleting and (old is None or not old.is_terminal):
            self.add("cluster", f"pod {name} has finished: {new.status.phase}")
        elif message := unschedulable_message(new):
            before = unschedulable_message(old) if old is not None else ""
            if not before:
                self.report_unschedulable(new)
            elif message != before and not self.node_claim_usage.is_nominated(new.key):
                self._report_new_reason(new, message)
        if new is None or new.node_name:
            self._report_unneeded_node_claims(pod, is_gone=new is None)

    def report_unschedulable(self, pod: Pod) -> None:
        message = unschedulable_message(pod)
        self._is_new_reason(pod, message)
        self.add("cluster", f"pod {pod.namespace}/{pod.name} is unschedulable: {message}")

    def _report_new_reason(self, pod: Pod, message: str) -> None:
        """Report a new reason why the pod is unschedulable, once per workload."""
        if self._is_new_reason(pod, message):
            self.add("cluster", f"pod {pod.namespace}/{pod.name} is still unschedulable: {message}")

    def _is_new_reason(self, pod: Pod, message: str) -> bool:
        """Return True if the scheduler's message has a reason not yet seen for this workload.

        Every new node briefly rejects the pod while it starts up, so the same reasons come and go.
        """
        parts = [_NODE_COUNT_PREFIX.sub("", part) for part in message.removesuffix(".").split(", ")]
        key = _workload_key(pod)
        return bool(
            self._scheduling_failures.filter_new(key, parts, now_s=self.at_s, repeat_s=math.inf)
        )

    def _report_unneeded_node_claims(self, pod: Pod, *, is_gone: bool) -> None:
        """Report unused NodeClaims whose nominated pods are all bound elsewhere or deleted."""
        usage = self.node_claim_usage
        for node_claim in (
            usage.pod_deleted(pod.key) if is_gone else usage.pod_bound(pod.key, pod.node_name)
        ):
            detail = "its pods were scheduled elsewhere or deleted"
            self.add(self._provisioner, f"{node_claim} is no longer needed: {detail}")

    def _on_disruption_change(self, old: Disruption | None, new: Disruption | None) -> None:
        # The record of ``unmoor drain`` is no command, and its evictions have their own lines.
        if new is None or new.is_manual_drain or (old is not None and old.phase == new.phase):
            return
        nodes = ", ".join(node.name for node in new.spec.nodes)
        detail = f": {new.status.message}" if new.status.message else ""
        if old is None and new.spec.reason:
            detail = f": {new.spec.reason}"
            if count := len(new.spec.replacements):
                types = new.spec.replacement_summary.removeprefix(f"{count}: ")
                detail += f"; {'replacement' if count == 1 else 'replacements'}: {types}"
        outcome = f" ({NOT_RECOVERED})" if new.status.outcome == NOT_RECOVERED else ""
        text = f"disruption {new.name} ({nodes}) is {new.phase}{outcome}{detail}"
        self.add("unmoor", text)
        if new.phase in {DisruptionPhase.OBSERVED, DisruptionPhase.SUCCEEDED}:
            self.add("unmoor", _describe_result(new))
        if new.phase is DisruptionPhase.SUCCEEDED and stages.is_cost_saving(new):
            self.add("cluster", f"cluster cost: {self.costs.hourly_cost().describe('USD/h')}")

    def _on_instance_change(self, old: Instance | None, new: Instance | None) -> None:
        """Stop billing an instance that is terminating, has died or was deleted."""
        instance = new or old
        if instance is None or instance.provider_id not in self.costs.running:
            return
        if new is not None and new.spec.is_terminating:
            self.costs.stop(new.provider_id, self.at_s)
            self.add(self._provisioner, f"terminating instance {new.name}")
        elif new is None or new.status.phase == "Terminated":
            self.costs.stop(instance.provider_id, self.at_s)
            self.add("cluster", f"instance {instance.name} terminated unexpectedly")

    def _look_up_price(self, node_claim: NodeClaim) -> tuple[float | None, str]:
        """Return the hourly price, if known, and the name of its price book."""
        instance_type = self._types.get(node_claim.instance_type)
        if instance_type is None:
            return None, ""
        book = instance_type.price_book_for(node_claim.capacity_type)
        for offering in instance_type.offerings:
            if (offering.zone, offering.capacity_type) == (
                node_claim.zone,
                node_claim.capacity_type,
            ):
                return offering.price_usd_per_h, book
        return None, book

    # Steps of the controller.

    def on_karpenter_step(self, record: StepRecord) -> None:
        """Also report why Karpenter removes a node, since it writes no Disruption."""
        self.on_step(record, KARPENTER)
        for outcome in record.outcomes:
            effect = outcome.effect
            if (
                isinstance(effect, Delete)
                and effect.ref.kind == "NodeClaim"
                and not outcome.problem
            ):
                self.add(KARPENTER, f"deleted NodeClaim {effect.ref.name}: {effect.cause}")

    def on_step(self, record: StepRecord, actor: str = "unmoor") -> None:
        if record.crash:
            self.counts["crashes"] += 1
            if record.crash not in self._crashes:
                self._crashes.add(record.crash)
                text = f"a {record.reconciler} step crashed: {record.crash}"
                self.add(actor, text, is_warning=True)
        groups: dict[str, list[Verdict]] = {}
        for verdict in record.step.verdicts:
            if verdict.is_warning and self._should_report(record, verdict):
                groups.setdefault(_grouping_key(verdict), []).append(verdict)
        for first, *others in groups.values():
            suffix = (
                f"; also affects {format_names(tuple(map(_subject_name, others)))}"
                if others
                else ""
            )
            needs_action = not first.is_routine and first.reason is not Reason.INTERRUPTED
            self.add(actor, f"{first.message}{suffix}", is_warning=needs_action)
        for outcome in record.outcomes:
            self._on_outcome(actor, outcome)

    def _should_report(self, record: StepRecord, verdict: Verdict) -> bool:
        if verdict.reason is Reason.EVICTION_NOT_HELD:
            return False  # In a pool without surges, these warnings would fill the timeline.
        if verdict.subject.kind == "Pod" and verdict.method is Method.PROVISIONING:
            self.node_claim_usage.clear_nomination(
                (verdict.subject.namespace, verdict.subject.name)
            )
        key = (record.reconciler, verdict.subject, verdict.reason, verdict.is_routine)
        return self._is_due(key, verdict.message)

    def _is_due(self, key: Hashable, message: str) -> bool:
        """Return True if the message is new, changed or due for a repeat. Numbers are ignored."""
        normalized = (_NUMBER.sub("#", message),)
        return bool(
            self._warnings.filter_new(key, normalized, now_s=self.at_s, repeat_s=REPEAT_INTERVAL_S)
        )

    def _on_outcome(self, actor: str, outcome: EffectOutcome) -> None:
        effect = outcome.effect
        if (
            isinstance(effect, Create)
            and effect.ref.kind in {"Machine", "NodeClaim"}
            and not outcome.problem
        ):
            self.node_claim_usage.node_claim_created(effect.ref.name)
            noun = "machine" if effect.ref.kind == "Machine" else effect.ref.kind
            self._add_provisioning(actor, f"created {noun} {effect.ref.name} {effect.cause}")
        if (
            isinstance(effect, Publish)
            and effect.reason == "Surged"
            and effect.regarding.kind == "Pod"
        ):
            self.add("unmoor", f"surge: {effect.message}")
        if isinstance(effect, Nominate):
            self.node_claim_usage.set_nominations(effect.nominations)
        if isinstance(effect, Evict):
            ref, problem = effect.ref, outcome.problem
            self.report_eviction(actor, f"{ref.namespace}/{ref.name}", problem)

    def report_eviction(self, actor: str, pod: str, problem: Problem | ApiError | None) -> None:
        """Report an eviction attempt; repeated rejections are reported once."""
        if problem is None:
            self.counts["evictions"] += 1
            self._blocked_pods.discard(pod)
            self.add(actor, f"evicted {pod}")
        elif _is_blocked(problem):
            self.counts["blocked evictions"] += 1
            if pod not in self._blocked_pods:
                cause = "a webhook" if "admission webhook" in problem.message else "a PDB"
                self.add(actor, f"eviction of {pod} blocked by {cause}; retrying")
            self._blocked_pods.add(pod)


def _describe_not_ready(node: Node) -> str:
    if node.has_shutdown_taint or is_announced_by_kubelet(node):
        return "is shutting down"
    ready = find_condition(node.status.conditions, "Ready")
    return "is not ready: no heartbeat" if ready and ready.status == "Unknown" else "is not ready"


def _describe_result(command: Disruption) -> str:
    spec, nodes = command.spec, command.nodes
    subject = nodes[0].name if len(nodes) == 1 else pluralize(len(nodes), "node")
    verb = "replace" if spec.replacements else "delete"
    parts = [f"would {verb} {subject}" if command.is_observed else f"{verb}d {subject}"]
    if spec.moved_pods and not command.is_observed:
        parts.append(f"moved {pluralize(spec.moved_pods, 'pod')}")
    if saving := float(spec.saving_per_hour or 0.0):
        parts.append(f"{'saves' if saving > 0 else 'adds'} {format_usd_per_h(abs(saving))}")
    return f"{spec.method}: {', '.join(parts)}"


def _subject_name(verdict: Verdict) -> str:
    subject = verdict.subject
    return f"{subject.namespace}/{subject.name}" if subject.namespace else subject.name


def _grouping_key(verdict: Verdict) -> str:
    """Return a key shared by verdicts that differ only in their subject, to report them as one."""
    return (
        f"{verdict.reason} {verdict.is_routine} "
        f"{verdict.message.replace(_subject_name(verdict), '')}"
    )


def _workload_key(pod: Pod) -> tuple[str, str]:
    owner = pod.metadata.controller
    return pod.namespace, pod.name if owner is None else owner.uid


def _is_blocked(problem: Problem | ApiError) -> bool:
    if isinstance(problem, ApiError):
        return problem.code == HTTPStatus.TOO_MANY_REQUESTS
    return problem.kind is ProblemKind.TOO_MANY_REQUESTS
