"""Resolves an AWSNodeTemplate's selectors and writes its status and hash annotation.

The cloud is queried when a selector changes and every ``timing.nodeTemplateRefreshInterval``. A
selector that matches nothing gets an event and causes no drift. A failed refresh keeps the status.
Only templates of managed provisioners are written.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from unmoor.lifecycle.effects import Observe, patch_if_unchanged, patch_metadata
from unmoor.lifecycle.step import Step, report_step
from unmoor.model import names
from unmoor.model.karpenter.discovery import Selection, find_empty_selectors, template_selectors
from unmoor.model.karpenter.hash import template_hash
from unmoor.model.karpenter.node_template import (
    AWSNodeTemplate,
    AWSNodeTemplateStatus,
    Subnet,
    validate,
)
from unmoor.model.kinds import NODE_POOLS, NODE_TEMPLATES, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.static import get_node_template
from unmoor.policy.ownership import is_managed_machine
from unmoor.policy.verdict import Method, Reason, Verdict

MAX_REPORTED_ERRORS = 10


class Memory(msgspec.Struct, frozen=True):
    """What this process has seen of one template."""

    first_selectors: str
    """The selectors when this process first saw the template. Different ones mean that it was
    edited.
    """
    patched_subnets: frozenset[Subnet] = frozenset()
    """The subnets in the last status patch, kept because an older CRD drops their ``zoneID``."""


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    template = view.get(NODE_TEMPLATES, key)
    if template is None or template.is_deleting or ("", key) in view.decode_errors(NODE_TEMPLATES):
        return Step()
    if not _is_managed(view, template):
        return Step()
    errors = validate(template)
    if errors:
        return report_step(
            *(_warning(template, Reason.INVALID, str(e)) for e in errors[:MAX_REPORTED_ERRORS])
        )
    return _sync_status(
        view, template, memory or Memory(template_selectors(template).subject), moment
    )


def _is_managed(view: View, template: AWSNodeTemplate) -> bool:
    """Check that a provisioner uses the template and has managed Machines, or none yet."""
    if not view.identity.cluster or not view.identity.scheme:
        return False
    users = [p for p in view.sorted(NODE_POOLS) if get_node_template(view, p) is template]
    machines = [m for p in users for m in view.machines_launched_by(p.name)]
    if not machines:
        return bool(users)
    return any(is_managed_machine(machine, view.identity) for machine in machines)


def _sync_status(
    view: View, template: AWSNodeTemplate, memory: Memory, moment: Moment
) -> Step[Memory]:
    terms = template_selectors(template)
    obs: Observation[Selection] | None = view.observation(QueryKind.SELECTION, terms.subject)
    if obs is None or moment.mono >= (refresh_at := _refresh_at(view, obs)):
        return Step(
            effects=(Observe(kind=QueryKind.SELECTION, subject=terms.subject),), memory=memory
        )
    annotations = {names.NODE_TEMPLATE_HASH: template_hash(template)}
    is_hash_current = (
        view.identity.is_observing or annotations.items() <= template.metadata.annotations.items()
    )
    if not is_hash_current:
        patch = patch_metadata(template, annotations=annotations, cause="static fields changed")
        return Step(effects=(patch,), memory=memory, wake_at=refresh_at)
    selection = obs.result or Selection()
    if obs.problem is not None:
        problems = [f"cannot resolve its selectors: {obs.problem.message}"]
    else:
        problems = [_describe_empty(template, p) for p in find_empty_selectors(terms, selection)]
    verdicts = [
        _warning(
            template, Reason.SELECTOR_UNRESOLVED, f"awsnodetemplate/{template.name}: {problem}"
        )
        for problem in problems
    ]
    step: Step[Memory] = report_step(*verdicts, wake_at=refresh_at)
    # Keep the stored status after a restart: drift detection compares the first result with it.
    is_first = obs.previous is None and terms.subject == memory.first_selectors
    keeps_status = obs.problem is not None or (is_first and bool(template.status.subnets))
    if keeps_status or _is_status_current(template, selection, memory):
        return replace(step, memory=memory)
    status = AWSNodeTemplateStatus(
        subnets=selection.subnets, security_groups=selection.security_groups, amis=selection.images
    )
    body = {"status": msgspec.to_builtins(status)}
    cause = "selector results changed"
    patch = patch_if_unchanged(template, body, subresource="status", cause=cause)
    return replace(
        step,
        effects=(patch, *step.effects),
        memory=replace(memory, patched_subnets=frozenset(selection.subnets)),
    )


def _refresh_at(view: View, observation: Observation[Selection]) -> float:
    timing = view.settings.timing
    interval_s = timing.node_template_refresh_interval_s
    if observation.problem is not None and observation.problem.kind is not ProblemKind.INVALID:
        interval_s = min(interval_s, timing.pending_pod_retry_interval_s)
    return observation.retry_at(interval_s)


def _is_status_current(template: AWSNodeTemplate, selection: Selection, memory: Memory) -> bool:
    """The order of subnets is ignored: it follows their free addresses, which change constantly."""
    status = template.status
    if status.subnets is None:
        return False
    if (status.security_groups, status.amis) != (selection.security_groups, selection.images):
        return False
    stored, resolved = set(status.subnets), set(selection.subnets)
    was_patched = memory.patched_subnets == resolved
    pruned = {replace(subnet, zone_id="") for subnet in resolved}
    return stored == resolved or (was_patched and stored == pruned)


def _describe_empty(template: AWSNodeTemplate, path: str) -> str:
    spec = template.spec
    value, remedy = {
        "spec.subnetSelector": (spec.subnet_selector, "tag the subnets, or correct the selector"),
        "spec.securityGroupSelector": (
            spec.security_group_selector,
            "tag the security groups, or correct the selector",
        ),
        "spec.amiSelector": (
            spec.ami_selector,
            "correct the selector; the name of another account's image needs aws::owners",
        ),
        "spec.amiFamily": (
            template.ami_family,
            "use a family with images for this Kubernetes version, or set spec.amiSelector",
        ),
    }[path]
    shown = msgspec.json.encode(value, order="sorted").decode()
    return (
        f"{path} matches nothing for {shown}; {remedy}; until then no machine can be launched, and "
        "this selector causes no drift"
    )


def _warning(template: AWSNodeTemplate, reason: Reason, message: str) -> Verdict:
    return Verdict(
        subject=object_ref(template),
        method=Method.LIFECYCLE,
        reason=reason,
        message=message,
        event="Invalid" if reason is Reason.INVALID else "NothingSelected",
        is_warning=True,
    )
