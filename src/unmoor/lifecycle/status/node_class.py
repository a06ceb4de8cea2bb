"""Resolves a node class's selectors and writes its status and hash annotation.

The cloud is queried when a selector changes and every ``timing.nodeTemplateRefreshInterval``. A
selector that matches nothing gets an event and causes no drift. A failed refresh keeps the status.

An EC2NodeClass also gets conditions, an instance profile and a finalizer. In observe mode it is
never written, because Karpenter may still be writing it.
"""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from unmoor.engine.node_classes import find_launch_problem
from unmoor.lifecycle import conditions
from unmoor.model import names
from unmoor.model.core.meta import JSON, Condition
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.discovery import (
    EmptySelector,
    Selection,
    find_empty_selectors,
    get_selectors,
    selection_from_status,
)
from unmoor.model.karpenter.ec2 import Subnet
from unmoor.model.karpenter.hash import node_class_hash
from unmoor.model.karpenter.node_claim import READY
from unmoor.model.karpenter.node_class import NodeClass, validate
from unmoor.model.kinds import NODE_CLAIMS, NODE_CLASSES, NODE_POOLS, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, ProblemKind, QueryKind
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.static import get_node_class
from unmoor.steps.effects import (
    Observe,
    Patch,
    add_finalizer,
    encode_conditions,
    patch_if_unchanged,
    patch_metadata,
    remove_finalizer,
    with_condition,
)
from unmoor.steps.step import Step, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_REPORTED_ERRORS = 10
VALIDATION_SUCCEEDED = "ValidationSucceeded"
_SELECTED_RESOURCES = ("Subnets", "SecurityGroups", "AMIs", "InstanceProfile")
"""Each has a condition with the suffix "Ready"."""


class Memory(msgspec.Struct, frozen=True):
    """What this process has seen of one node class."""

    first_selectors: str
    """The selectors when this process first saw the class. Different ones mean that it was edited.
    """
    patched_subnets: frozenset[Subnet] = frozenset()
    """The subnets in the last status patch, kept because Karpenter's CRD may drop ``zoneID``."""


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    node_class = view.get(NODE_CLASSES, key)
    if node_class is None or ("", key) in view.decode_errors(NODE_CLASSES):
        return Step()
    if not _is_managed(view, node_class):
        return Step()
    if node_class.is_deleting:
        return _finalize(view, node_class)
    has_finalizer = names.NODE_CLASS_FINALIZER in node_class.metadata.finalizers
    if _writes_v1_fields(view, node_class) and not has_finalizer:
        patch = add_finalizer(node_class, names.NODE_CLASS_FINALIZER, cause="new node class")
        return Step(effects=(patch,), memory=memory)
    if errors := validate(node_class)[:MAX_REPORTED_ERRORS]:
        step: Step[Memory] = report_step(
            *(_warning(node_class, Reason.INVALID, str(error)) for error in errors)
        )
        if not _writes_v1_fields(view, node_class):
            return step
        invalid = conditions.false(VALIDATION_SUCCEEDED, "ValidationFailed", str(errors[0]))
        status = _condition_changes(node_class, [invalid], moment)
        return replace(step, effects=(*_patch_status(node_class, status), *step.effects))
    return _sync(view, node_class, memory or Memory(get_selectors(node_class).subject), moment)


def _is_managed(view: View, node_class: NodeClass) -> bool:
    """Check that the pools of the class have managed claims, or none yet.

    An AWSNodeTemplate must also be in use.
    """
    if not view.identity.cluster or not view.identity.scheme:
        return False
    users = [p for p in view.sorted(NODE_POOLS) if get_node_class(view, p) is node_class]
    claims = [claim for pool in users for claim in view.node_claims_launched_by(pool.name)]
    if not claims:
        return bool(users) or node_class.api is KarpenterApi.V1
    return any(is_managed_node_claim(claim, view.identity) for claim in claims)


def _writes_v1_fields(view: View, node_class: NodeClass) -> bool:
    return node_class.api is KarpenterApi.V1 and not view.identity.is_observing


def _finalize(view: View, node_class: NodeClass) -> Step[Memory]:
    """Remove the finalizer once no claim names the class. An undecodable claim might name it."""
    has_finalizer = names.NODE_CLASS_FINALIZER in node_class.metadata.finalizers
    if not has_finalizer or not _writes_v1_fields(view, node_class):
        return Step()
    users = [
        claim.name
        for claim in view.sorted(NODE_CLAIMS)
        if (ref := claim.spec.node_class_ref) is not None
        and (ref.kind, ref.name) == (NODE_CLASSES.kind, node_class.name)
    ] or sorted(name for _, name in view.decode_errors(NODE_CLAIMS))
    if not users:
        patch = remove_finalizer(node_class, names.NODE_CLASS_FINALIZER, cause="no claim names it")
        return Step(effects=(patch,))
    verdict = Verdict(
        subject=object_ref(node_class),
        method=Method.LIFECYCLE,
        reason=Reason.NODES_REMAINING,
        message=(
            f"{node_class.subject} is deleted after its NodeClaims ({len(users)} left, e.g. "
            f"{users[0]}); delete them, or their NodePool"
        ),
        event="WaitingOnNodeClaimTermination",
    )
    return report_step(verdict)


def _sync(view: View, node_class: NodeClass, memory: Memory, moment: Moment) -> Step[Memory]:
    terms = get_selectors(node_class)
    obs: Observation[Selection] | None = view.observation(QueryKind.SELECTION, terms.subject)
    if obs is None or moment.mono >= (refresh_at := _refresh_at(view, obs)):
        return Step(
            effects=(Observe(kind=QueryKind.SELECTION, subject=terms.subject),), memory=memory
        )
    annotations = {node_class.api.terms.class_hash: node_class_hash(node_class)}
    is_hash_current = (
        view.identity.is_observing or annotations.items() <= node_class.metadata.annotations.items()
    )
    if not is_hash_current:
        patch = patch_metadata(node_class, annotations=annotations, cause="static fields changed")
        return Step(effects=(patch,), memory=memory, wake_at=refresh_at)
    selection = obs.result or Selection()
    if obs.problem is not None:
        problems = [f"cannot resolve its selectors: {obs.problem.message}"]
    else:
        empty = find_empty_selectors(terms, selection, node_class.kind)
        problems = [_describe_empty(node_class, selector) for selector in empty]
    verdicts = [
        _warning(node_class, Reason.SELECTOR_UNRESOLVED, f"{node_class.subject}: {problem}")
        for problem in problems
    ]
    # Keep the stored status after a restart: drift detection compares the first result with it.
    is_first = obs.previous is None and terms.subject == memory.first_selectors
    keeps_status = obs.problem is not None or (is_first and bool(node_class.status.subnets))
    status: JSON = {}
    if not keeps_status and not _is_status_current(node_class, selection, memory):
        status = _encode_selection(selection)
        memory = replace(memory, patched_subnets=frozenset(selection.subnets))
    if _writes_v1_fields(view, node_class):
        status |= _readiness_changes(view, node_class, obs, moment)
    elif node_class.api is KarpenterApi.V1:
        status = {}
    step: Step[Memory] = report_step(*verdicts, wake_at=refresh_at)
    return replace(step, effects=(*_patch_status(node_class, status), *step.effects), memory=memory)


def _refresh_at(view: View, observation: Observation[Selection]) -> float:
    timing = view.settings.timing
    interval_s = timing.node_template_refresh_interval_s
    if observation.problem is not None and observation.problem.kind is not ProblemKind.INVALID:
        interval_s = min(interval_s, timing.pending_pod_retry_interval_s)
    return observation.retry_at(interval_s)


def _is_status_current(node_class: NodeClass, selection: Selection, memory: Memory) -> bool:
    """The order of subnets is ignored: it follows their free addresses, which change constantly."""
    status = node_class.status
    if status.subnets is None:
        return False
    if (status.security_groups, status.amis) != (selection.security_groups, selection.images):
        return False
    stored, resolved = set(status.subnets), set(selection.subnets)
    was_patched = memory.patched_subnets == resolved
    pruned = {replace(subnet, zone_id="") for subnet in resolved}
    return stored == resolved or (was_patched and stored == pruned)


def _encode_selection(selection: Selection) -> JSON:
    return {
        "subnets": msgspec.to_builtins(selection.subnets),
        "securityGroups": msgspec.to_builtins(selection.security_groups),
        "amis": msgspec.to_builtins(selection.images),
    }


def _patch_status(node_class: NodeClass, status: JSON) -> tuple[Patch, ...]:
    if not status:
        return ()
    cause = "selector results changed" if "subnets" in status else "readiness changed"
    return (patch_if_unchanged(node_class, {"status": status}, subresource="status", cause=cause),)


def _readiness_changes(
    view: View, node_class: NodeClass, obs: Observation[Selection], moment: Moment
) -> JSON:
    """Return the conditions and the instance profile, as far as they differ from the status.

    If a refresh fails, they follow the last known result, which launches also use.
    """
    selection = obs.result or obs.previous or selection_from_status(node_class)
    new = [_validation_condition(view, node_class)]
    if selection is None:
        message = f"cannot resolve its selectors: {obs.problem.message if obs.problem else ''}"
        new += [
            Condition(f"{resource}Ready", "Unknown", "DiscoveryFailed", message)
            for resource in _SELECTED_RESOURCES
        ]
        return _condition_changes(node_class, new, moment)
    empty = {
        selector.resource: _describe_empty(node_class, selector)
        for selector in find_empty_selectors(get_selectors(node_class), selection, node_class.kind)
    }
    new += [
        conditions.false(f"{resource}Ready", f"{resource}NotFound", empty[resource])
        if resource in empty
        else conditions.true(f"{resource}Ready", message="resolved")
        for resource in _SELECTED_RESOURCES
    ]
    current = node_class.status.instance_profile
    profile = node_class.spec.instance_profile or selection.choose_profile(current)
    changes = _condition_changes(node_class, new, moment)
    return changes if profile == current else changes | {"instanceProfile": profile or None}


def _validation_condition(view: View, node_class: NodeClass) -> Condition:
    if problem := find_launch_problem(view, node_class):
        return conditions.false(VALIDATION_SUCCEEDED, "ValidationFailed", "; ".join(problem))
    return conditions.true(VALIDATION_SUCCEEDED, message="the spec is valid")


def _condition_changes(node_class: NodeClass, new: list[Condition], moment: Moment) -> JSON:
    """Return the status fields that replace all conditions with these and Ready, or {}.

    Every condition needs a message, in case the cluster has Karpenter's CRD.
    """
    unmet = [condition for condition in new if not condition.is_true]
    ready = conditions.true(READY, message="instances can be launched")
    if unmet:
        ready = replace(unmet[0], type=READY)
    before = after = node_class.status.conditions
    for condition in (*new, ready):
        current = replace(condition, observed_generation=node_class.metadata.generation)
        after = with_condition(after, current, moment.wall)
    kept = {READY, *(condition.type for condition in new)}
    after = tuple(condition for condition in after if condition.type in kept)
    return {} if after == before else {"conditions": encode_conditions(node_class, after)}


def _describe_empty(node_class: NodeClass, empty: EmptySelector) -> str:
    spec: Mapping[str, object] = msgspec.to_builtins(node_class.template_spec or node_class.spec)
    value = spec.get(empty.path.removeprefix("spec."), node_class.ami_family)
    shown = msgspec.json.encode(value, order="sorted").decode()
    return (
        f"{empty.path} matches nothing for {shown}; {empty.remedy}; until then no node can be "
        "launched, and this selector causes no drift"
    )


def _warning(node_class: NodeClass, reason: Reason, message: str) -> Verdict:
    return Verdict(
        subject=object_ref(node_class),
        method=Method.LIFECYCLE,
        reason=reason,
        message=message,
        event="Invalid" if reason is Reason.INVALID else "NothingSelected",
        is_warning=True,
    )
