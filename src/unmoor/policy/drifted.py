"""Has a machine drifted, by what, and from what to what? (spec 7.2, 7.4, 002, R11)

Static fields first, then requirements, then what the cloud says of the instance as it is now:
image, security groups, subnet, and the static part of the node template. Everything that differs is
said; the first gives the reason. What nobody can tell (the cloud does not answer, a selector finds
nothing, there is no such node template) is no difference: without one it is left open, and so is
the machine's condition, if that is what it says.

A cloud's lists are eventually consistent, so one answer is not enough: a difference from what the
selectors match counts when two results in a row show it, and the later is newer than the launch.
After a restart or an edit, the template's status stands in for the earlier result.

Must not: write or ask anything.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import msgspec

from unmoor.model import names
from unmoor.model.drift_fields import Reason
from unmoor.model.instance import CloudInstance
from unmoor.model.machine import MACHINE_LAUNCHED, Machine
from unmoor.model.node import Node
from unmoor.model.node_template import AWSNodeTemplate, validate
from unmoor.model.observation import Asked
from unmoor.model.provisioner import Provisioner
from unmoor.model.requirement import Requirements
from unmoor.model.selection import Selection, Wish, selection_in_status, wish_of
from unmoor.model.snapshot import View
from unmoor.policy import made_from

OF_CLOUD = (Reason.IMAGE, Reason.SECURITY_GROUPS, Reason.SUBNET)
OF_TEMPLATE = (*OF_CLOUD, Reason.NODE_TEMPLATE)
"""What a node template has a say in, and of that what only the cloud knows."""
UNCONFIRMED = "the next refresh of the node template must confirm the difference"


class Difference(msgspec.Struct, frozen=True):
    """One thing that is not as it would be made now: ``what``: from what to what."""

    reason: Reason
    what: str


class Finding(msgspec.Struct, frozen=True):
    """All differences, in the order of their reasons; and which cannot be told, and why not."""

    differences: tuple[Difference, ...] = ()
    unknown: Mapping[Reason, str] = {}

    @property
    def message(self) -> str:
        """The differences in words."""
        return "; ".join(one.what for one in self.differences)

    @property
    def awaits_confirmation(self) -> bool:
        """True when a difference was seen that does not count yet."""
        return UNCONFIRMED in self.unknown.values()

    def leaves_open(self, reason: str) -> bool:
        """True when nobody can tell whether what was said for this reason still holds."""
        return reason in self.unknown or (bool(self.unknown) and reason not in set(Reason))


def find(view: View, machine: Machine, provisioner: Provisioner) -> Finding:
    """Compare a machine with what would be made now."""
    found = [
        Difference(Reason.PROVISIONER, one)
        for one in made_from.changed_fields(machine, provisioner)
    ]
    nodes = view.nodes_of(machine.provider_id)
    found += _requirements(machine, nodes[0] if len(nodes) == 1 else None, provisioner)
    name, template = made_from.template_name(provisioner), made_from.template_of(view, provisioner)
    if template is None:
        words = f"there is no node template {name}"
        return Finding(tuple(found), dict.fromkeys(OF_TEMPLATE, words) if name else {})
    if validate(template):
        words = f"node template {template.name} is not in order"
        return Finding(tuple(found), dict.fromkeys(OF_TEMPLATE, words))
    dynamic, unknown = _dynamic(view, machine, template)
    found += dynamic
    static = made_from.changed_template_fields(machine, template)
    found += [Difference(Reason.NODE_TEMPLATE, one) for one in static]
    return Finding(tuple(found), unknown)


def is_instance_asked_for(view: View, machine: Machine, provisioner: Provisioner) -> bool:
    """True when a look at the machine's instance says anything about it."""
    return bool(machine.provider_id) and made_from.template_of(view, provisioner) is not None


def is_selection_awaited(view: View, provisioner: Provisioner) -> bool:
    """True while the cloud has not been asked yet what its node template selects."""
    template = made_from.template_of(view, provisioner)
    if template is None:
        return False
    return view.answer(Asked.SELECTION, wish_of(template).subject) is None


# Requirements.


def _requirements(
    machine: Machine, node: Node | None, provisioner: Provisioner
) -> Iterator[Difference]:
    """R11: the labels of both. What is a default and stands nowhere makes no node go (R6)."""
    holders = [(f"machine {machine.name}", machine.metadata.labels)]
    if node is not None and node.is_initialized:
        holders.append((f"node {node.name}", node.metadata.labels))
    for one in Requirements.from_api(provisioner.spec.requirements):
        for who, labels in holders:
            value = _value_of(labels, one.key)
            if one.allows(value):
                continue
            has = "does not have it" if value is None else f"has {value}"
            yield Difference(Reason.REQUIREMENTS, f"{one}, and {who} {has}")
            break


def _value_of(labels: dict[str, str], key: str) -> str | None:
    """A label under its own name, or one of its older ones."""
    if key in labels:
        return labels[key]
    older = (value for name, value in sorted(labels.items()) if names.normalised(name) == key)
    return next(older, None)


# What only the cloud knows.


def _dynamic(
    view: View, machine: Machine, template: AWSNodeTemplate
) -> tuple[list[Difference], dict[Reason, str]]:
    wish = wish_of(template)
    said = view.answer(Asked.SELECTION, wish.subject)
    answer = view.instance(machine.provider_id)
    instance = None if answer is None else answer.result
    if instance is None:
        return [], dict.fromkeys(OF_CLOUD, "the cloud has not said how its instance is")
    if said is None or said.result is None:
        words = f"the cloud has not said what node template {template.name} selects"
        return [], dict.fromkeys(OF_CLOUD, words)
    results = _compare(machine, instance, wish, said.result)
    differing = [reason for reason, result in results.items() if isinstance(result, Difference)]
    if differing:
        before = _compare(
            machine, instance, wish, said.previous or selection_in_status(template) or said.result
        )
        launched = machine.condition(MACHINE_LAUNCHED)
        launched_at = None if launched is None else launched.last_transition_time
        predates_launch = launched_at is not None and said.at.wall < launched_at
        for reason in differing:
            if predates_launch or not isinstance(before[reason], Difference):
                results[reason] = UNCONFIRMED
    differences = [result for result in results.values() if isinstance(result, Difference)]
    return differences, {reason: why for reason, why in results.items() if isinstance(why, str)}


def _compare(
    machine: Machine, instance: CloudInstance, wish: Wish, selection: Selection
) -> dict[Reason, Difference | str | None]:
    """Return, by reason, the difference, or why it is unknown, or None for a match."""
    if wish.is_launch_template:
        return {Reason.SUBNET: _subnet(instance, selection)}
    return {
        Reason.IMAGE: _image(machine, instance, selection),
        Reason.SECURITY_GROUPS: _groups(instance, selection),
        Reason.SUBNET: _subnet(instance, selection),
    }


def _image(machine: Machine, instance: CloudInstance, found: Selection) -> Difference | str | None:
    """Compare with the image that a launch would use: the first whose requirements are met.

    A launch sees the labels of the instance type, which are not exactly those of the Machine. Where
    that could change the choice, the instance keeps its image: a replacement would get it again.
    """
    labels = machine.metadata.labels | instance.labels
    newest: dict[str, tuple[str, Requirements]] = {}
    for image in found.images:
        requirements = Requirements.from_api(image.requirements)
        newest.setdefault(str(requirements), (image.id, requirements))
    for image_id, requirements in newest.values():
        unmet = [term.key for term in requirements if not term.allows(labels.get(term.key))]
        if image_id == instance.image and unmet and not labels.keys() & unmet:
            return f"the machine lacks the label {unmet[0]}, which its image requires"
    ids = []
    for image_id, requirements in newest.values():
        if requirements.allows(labels):
            ids.append(image_id)
            if all(_is_type_label(term.key) for term in requirements):
                break
    if not ids:
        return "no image that suits it is found"
    if not instance.image or instance.image in ids:
        return None
    return Difference(Reason.IMAGE, f"image {instance.image} -> {' or '.join(ids)}")


def _is_type_label(key: str) -> bool:
    return key in {names.ARCH, names.INSTANCE_TYPE} or key.startswith(names.INSTANCE_LABEL_PREFIX)


def _groups(instance: CloudInstance, found: Selection) -> Difference | str | None:
    ids = sorted(one.id for one in found.security_groups)
    if not ids:
        return "no security group is found"
    has = sorted(instance.security_groups)
    if not has or has == ids:
        return None
    return Difference(
        Reason.SECURITY_GROUPS, f"security groups {', '.join(has)} -> {', '.join(ids)}"
    )


def _subnet(instance: CloudInstance, found: Selection) -> Difference | str | None:
    ids = sorted(one.id for one in found.subnets)
    if not ids:
        return "no subnet is found"
    if not instance.subnet or instance.subnet in ids:
        return None
    return Difference(Reason.SUBNET, f"subnet {instance.subnet} -> one of {', '.join(ids)}")
