"""What do limits leave, with the replacements that are decided on and not created yet? (R41)

Provisioning and a running command create machines side by side, each from its own frozen view. A
command is written down seconds before its replacements are created, so both count them from then.

Must not: create anything.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from unmoor.engine.limits import Left
from unmoor.engine.plan import NewMachine
from unmoor.engine.scene import Scene, Template
from unmoor.engine.scenery import scene_of
from unmoor.model import resources
from unmoor.model.disruption import Replacement
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.resources import Resources
from unmoor.model.snapshot import View
from unmoor.policy import stock


def reserved(view: View, scene: Scene) -> Scene:
    """Return the scene with these replacements counted against the limits."""
    coming = [
        one
        for command in view.sorted(DISRUPTIONS)
        if command.is_running
        for one in command.spec.replacements
        if one.name not in command.status.launched and view.machine(one.name) is None
    ]
    if not coming:
        return scene
    templates = tuple(
        replace(one, remaining=resources.subtract(one.remaining, _capacity(view, one, coming)))
        for one in scene.templates
    )
    return replace(scene, templates=templates)


def over_limits(
    view: View, going: Sequence[str], new: Sequence[Replacement | NewMachine]
) -> dict[str, str]:
    """Say, by name, which new replacements of these nodes would exceed a limit by now."""
    makers = (view.provisioner(one.provisioner) for one in new)
    if not any(one is not None and one.limits for one in makers):
        return {}
    found: dict[str, str] = {}
    for maker in scene_of(view, tuple(stock.by_name(view).values()), without=going).templates:
        left = Left(provisioner=maker.provisioner, amounts=maker.remaining, limits=maker.limits)
        if over := left.refusals(_capacity(view, maker, new)):
            found |= {one.name: str(over[0]) for one in new if one.provisioner == maker.provisioner}
    return found


def _capacity(view: View, maker: Template, coming: Iterable[Replacement | NewMachine]) -> Resources:
    """The most that those of one provisioner may have of its limited resources."""
    sold = maker.resolved or stock.by_name(view)
    most = resources.total(
        resources.largest(*(sold[name].capacity for name in one.instance_types if name in sold))
        for one in coming
        if one.provisioner == maker.provisioner
    )
    return {name: most.get(name, 0) for name in maker.remaining}
