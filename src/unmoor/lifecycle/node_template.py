"""What do the selectors of a node template find? It is told on the template itself. (spec 1.4)

``status`` lists the subnets, security groups and images; an annotation follows what is static in
it. The cloud is asked when a selector changes and every ``cadence.nodeTemplateRefresh``. A selector
that finds nothing gets an event, and no machine drifts by it. A failed refresh keeps the status.

Only templates of provisioners whose machines are ours are written: others have another controller.

Must not: judge machines (``policy.drifted``).
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from unmoor.lifecycle.effects import Observe, describe, patch_as_seen
from unmoor.lifecycle.step import Step, spoken
from unmoor.model import names
from unmoor.model.kinds import NODE_TEMPLATES, PROVISIONERS, ref_of
from unmoor.model.moment import Moment
from unmoor.model.node_template import AWSNodeTemplate, AWSNodeTemplateStatus, Subnet, validate
from unmoor.model.observation import Answer, Asked, ProblemKind
from unmoor.model.selection import Selection, empty_selectors, wish_of
from unmoor.model.snapshot import View
from unmoor.model.static_hash import template_hash_of
from unmoor.policy import made_from
from unmoor.policy.ownership import is_our_machine
from unmoor.policy.verdict import Method, Reason, Verdict

TOLD_MAX = 10
"""So many errors of one template are told."""


class Memory(msgspec.Struct, frozen=True):
    """What this process has seen of one template."""

    first_selectors: str
    """The selectors when it first saw the template: any others are the result of an edit."""
    patched_subnets: frozenset[Subnet] = frozenset()
    """The subnets of the last status patch. An older CRD prunes their ``zoneID``."""


def advance(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    """Resolve the selectors of the template named ``key``, and update its status."""
    template = view.get(NODE_TEMPLATES, key)
    if template is None or template.is_deleting or ("", key) in view.broken(NODE_TEMPLATES):
        return Step()
    if not _is_ours(view, template):
        return Step()
    errors = validate(template)
    if errors:
        return spoken(*(_told(template, Reason.INVALID, str(one)) for one in errors[:TOLD_MAX]))
    return _reconcile(view, template, memory or Memory(wish_of(template).subject), moment)


def _is_ours(view: View, template: AWSNodeTemplate) -> bool:
    """Somebody of ours uses it: a provisioner with machines of ours, or with none at all yet."""
    if not view.identity.cluster or not view.identity.scheme:
        return False
    users = [
        one for one in view.sorted(PROVISIONERS) if made_from.template_of(view, one) is template
    ]
    machines = [machine for one in users for machine in view.machines_launched_by(one.name)]
    if not machines:
        return bool(users)
    return any(is_our_machine(machine, view.identity) for machine in machines)


def _reconcile(
    view: View, template: AWSNodeTemplate, memory: Memory, moment: Moment
) -> Step[Memory]:
    wish = wish_of(template)
    answer: Answer[Selection] | None = view.answer(Asked.SELECTION, wish.subject)
    if answer is None or moment.mono >= (refresh_at := _refresh_at(view, answer)):
        return Step(effects=(Observe(asked=Asked.SELECTION, subject=wish.subject),), memory=memory)
    hashed = {names.NODE_TEMPLATE_HASH: template_hash_of(template)}
    is_told = view.identity.is_observing or hashed.items() <= template.metadata.annotations.items()
    if not is_told:
        patch = describe(template, annotations=hashed, why="what is static in it has changed")
        return Step(effects=(patch,), memory=memory, wake_at=refresh_at)
    selection = answer.result or Selection()
    if answer.problem is not None:
        problems = [f"cannot resolve its selectors: {answer.problem.message}"]
    else:
        problems = [_describe_empty(template, path) for path in empty_selectors(wish, selection)]
    verdicts = [
        _told(template, Reason.NOTHING_SELECTED, f"awsnodetemplate/{template.name}: {problem}")
        for problem in problems
    ]
    step: Step[Memory] = spoken(*verdicts, wake_at=refresh_at)
    # After a restart, drift checks the first result against the stored status, so that stays.
    is_first_result = answer.previous is None and wish.subject == memory.first_selectors
    keeps_status = answer.problem is not None or (is_first_result and bool(template.status.subnets))
    if keeps_status or _is_status_current(template, selection, memory):
        return replace(step, memory=memory)
    status = AWSNodeTemplateStatus(
        subnets=selection.subnets, security_groups=selection.security_groups, amis=selection.images
    )
    body = {"status": msgspec.to_builtins(status)}
    why = "what its selectors find has changed"
    patch = patch_as_seen(template, body, subresource="status", why=why)
    return replace(
        step,
        effects=(patch, *step.effects),
        memory=replace(memory, patched_subnets=frozenset(selection.subnets)),
    )


def _refresh_at(view: View, answer: Answer[Selection]) -> float:
    cadence = view.settings.cadence
    interval_s = cadence.node_template_refresh_s
    if answer.problem is not None and answer.problem.kind is not ProblemKind.INVALID:
        interval_s = min(interval_s, cadence.pending_pod_retry_s)
    return answer.again_at(interval_s)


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
        f"{path} finds nothing for {shown}; {remedy}; "
        "no machine can be launched, and machines do not drift by it while this lasts"
    )


def _told(template: AWSNodeTemplate, reason: Reason, message: str) -> Verdict:
    return Verdict(
        subject=ref_of(template),
        method=Method.LIFECYCLE,
        reason=reason,
        message=message,
        event="Invalid" if reason is Reason.INVALID else "NothingSelected",
        is_warning=True,
    )
