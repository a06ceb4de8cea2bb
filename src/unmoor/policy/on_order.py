"""Limit accounting for replacements that are not created yet."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from unmoor.engine.limits import RemainingLimits
from unmoor.engine.plan import NewMachine
from unmoor.engine.scene import ClusterState, MachineTemplate
from unmoor.engine.scenery import build_cluster_state
from unmoor.model import resources
from unmoor.model.disruption import ReplacementSpec
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.resources import Resources
from unmoor.model.snapshot import View
from unmoor.policy import stock


def reserve_limits(view: View, state: ClusterState) -> ClusterState:
    """Return the state with not yet created replacements counted against the limits."""
    replacements = [
        replacement
        for command in view.sorted(DISRUPTIONS)
        if command.is_running
        for replacement in command.spec.replacements
        if replacement.name not in command.status.launched
        and view.machine(replacement.name) is None
    ]
    if not replacements:
        return state
    templates = tuple(
        replace(
            template,
            remaining=resources.subtract(
                template.remaining, _get_max_capacity(view, template, replacements)
            ),
        )
        for template in state.templates
    )
    return replace(state, templates=templates)


def find_over_limits(
    view: View, node_names: Sequence[str], replacements: Sequence[ReplacementSpec | NewMachine]
) -> dict[str, str]:
    """Return a message, by name, for each replacement that would now exceed a limit."""
    provisioners = (view.provisioner(replacement.provisioner) for replacement in replacements)
    if not any(provisioner is not None and provisioner.limits for provisioner in provisioners):
        return {}
    messages: dict[str, str] = {}
    for template in build_cluster_state(
        view, tuple(stock.get_types_by_name(view).values()), without=node_names
    ).templates:
        remaining = RemainingLimits(
            provisioner=template.provisioner, amounts=template.remaining, limits=template.limits
        )
        if failures := remaining.check(_get_max_capacity(view, template, replacements)):
            messages |= {
                replacement.name: str(failures[0])
                for replacement in replacements
                if replacement.provisioner == template.provisioner
            }
    return messages


def _get_max_capacity(
    view: View, template: MachineTemplate, replacements: Iterable[ReplacementSpec | NewMachine]
) -> Resources:
    """Return the most that one provisioner's replacements can use of its limited resources."""
    instance_types = template.resolved or stock.get_types_by_name(view)
    total = resources.total(
        resources.max_resources(
            *(
                instance_types[name].capacity
                for name in replacement.instance_types
                if name in instance_types
            )
        )
        for replacement in replacements
        if replacement.provisioner == template.provisioner
    )
    return {name: total.get(name, 0) for name in template.remaining}
