"""How would the cluster be after an edit? ``--set``, ``--delete``, ``--image`` and ``--at``.

Each function edits a projection, and raises WhatIfError with what is wrong and what to write.

Must not: accept an edit that changes nothing because it is misspelt.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from datetime import datetime
from difflib import get_close_matches
from typing import Any

import msgspec
from msgspec import inspect
from msgspec.structs import replace

from unmoor.lifecycle import conditions, disruption_conditions
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import duration, kinds, node_template, provisioner, settings
from unmoor.model.base import ObjectMeta
from unmoor.model.cluster import ConfigMap
from unmoor.model.disruption_budget import PodDisruptionBudget, counts_of
from unmoor.model.drift_fields import Reason
from unmoor.model.kinds import Resource
from unmoor.model.machine import MACHINE_DRIFTED
from unmoor.model.moment import rfc3339, utc
from unmoor.model.wording import counted, joined
from unmoor.policy import made_from

KINDS: dict[str, Resource[Any]] = {
    "provisioner": kinds.PROVISIONERS,
    "nodepool": kinds.PROVISIONERS,
    "awsnodetemplate": kinds.NODE_TEMPLATES,
    "ec2nodeclass": kinds.NODE_TEMPLATES,
    "node": kinds.NODES,
    "pod": kinds.PODS,
    "pdb": kinds.BUDGETS,
}
AHEAD_MAX_S = 10 * 366 * 86_400
EDIT = re.compile(
    r"(?P<object>[^=]+?)\.(?P<path>(?:spec|metadata)\.[^=]+)=(?P<value>.*)", re.DOTALL
)
_PERCENT = re.compile(r"(100|[0-9]{1,2})%")
_EDITABLE = ("spec.", "metadata.labels.", "metadata.annotations.")


class WhatIfError(ValueError):
    """An edit that cannot be made."""


def one_of(what: str, given: str, known: Collection[str]) -> str:
    """Return ``given`` if it is known; else raise, with what may have been meant."""
    if given in known:
        return given
    near = get_close_matches(given, known, n=1)
    hint = f'did you mean "{near[0]}"?' if near else f"there are: {joined(sorted(known)) or 'none'}"
    raise WhatIfError(f'there is no {what} "{given}"; {hint}')


def _find(world: Projection, text: str, allowed: Collection[str]) -> Any:
    kind, _, name = text.partition("/")
    if kind.lower() not in allowed:
        raise WhatIfError(f'"{text}": write KIND/NAME, the kind being one of {joined(allowed)}')
    there = world.all(KINDS[kind.lower()])
    known = {"/".join(filter(None, key)): one for key, one in there.items()}
    return known[one_of(kind, name, known)]


def delete(world: Projection, texts: Iterable[str]) -> tuple[str, ...]:
    """Remove ``pdb/NS/NAME`` and ``pod/NS/NAME``; return the ``node/NAME``, which are drained."""
    nodes = {}
    for one in [_find(world, text, ("node", "pod", "pdb")) for text in texts]:
        if not isinstance(one, kinds.NODES.type):
            world.drop(one)
        elif one.is_deleting:
            raise WhatIfError(f"node {one.name} is going already; leave it out")
        else:
            nodes[one.name] = one
    return tuple(nodes)


def set_fields(world: Projection, texts: Collection[str]) -> None:
    """Apply ``KIND/NAME.PATH=VALUE`` and ``settings.KEY=VALUE``; they are validated together."""
    edited, data, before = {}, {}, dict(world.all(kinds.BUDGETS))
    for text in texts:
        if text.startswith("settings.") and "=" in text:
            key, _, value = text.removeprefix("settings.").partition("=")
            data[one_of("setting", key, [one.key for one in settings.SETTINGS])] = value
    if data:
        _set_settings(world, data)
    for text in (one for one in texts if not (one.startswith("settings.") and "=" in one)):
        said = EDIT.fullmatch(text)
        if said is None or not said["path"].startswith(_EDITABLE):
            raise WhatIfError(
                f'"{text}": write KIND/NAME.spec.FIELD=VALUE, KIND/NAME.metadata.labels.KEY=VALUE '
                "(or annotations), or settings.KEY=VALUE"
            )
        old = _find(world, said["object"], KINDS)
        edited[kinds.ref_of(old)] = new = with_field(
            old, said["path"], said["value"], said["object"]
        )
        if isinstance(new, PodDisruptionBudget) and new.spec.selector != old.spec.selector:
            raise WhatIfError(f'"{text}": a plan cannot recount a budget with another selector')
        world.put(new)
    for one in edited.values():
        _validate(one)
        if isinstance(one, PodDisruptionBudget) and one.spec != before[one.key].spec:
            world.put(_recounted(one))
    if texts:
        world.mark(disruption_conditions.PARTS)


def _recounted(budget: PodDisruptionBudget) -> PodDisruptionBudget:
    """With the status that the disruption controller would write for the same pods."""
    spec, status, called = budget.spec, budget.status, f"pdb/{'/'.join(budget.key)}"
    given = [one for one in (spec.min_available, spec.max_unavailable) if one is not None]
    if len(given) != 1:
        raise WhatIfError(
            f"{called}: exactly one of spec.minAvailable and spec.maxUnavailable must be set; "
            "--set the other one to null"
        )
    if not (given[0] >= 0 if isinstance(given[0], int) else _PERCENT.fullmatch(given[0])):
        raise WhatIfError(f'{called}: "{given[0]}" is no number of pods: write 2, or 50%')
    desired, allowed = counts_of(spec, status.expected_pods, status.current_healthy)
    return replace(
        budget, status=replace(status, desired_healthy=desired, disruptions_allowed=allowed)
    )


def _set_settings(world: Projection, data: dict[str, str]) -> None:
    meta = ObjectMeta(name=world.identity.settings_name, namespace=world.identity.namespace)
    held = world.get(kinds.CONFIG_MAPS, meta.name, meta.namespace) or ConfigMap(metadata=meta)
    before = held.data
    world.put(replace(held, data=before | data))
    world.settings, errors = settings.read(before | data)
    for error in errors:
        if error not in settings.read(before)[1]:
            raise WhatIfError(str(error))
    world.stamp()  # drift may have been switched on


def _validate(one: Any) -> None:
    for kind, module in ((kinds.PROVISIONERS, provisioner), (kinds.NODE_TEMPLATES, node_template)):
        if isinstance(one, kind.type) and (errors := module.validate(one)):
            raise WhatIfError(str(errors[0]))


def with_field(old: Any, path: str, text: str, called: str) -> Any:
    """Return an edited copy. ``text`` is JSON where the field takes that; null removes it."""
    values: list[Any] = [text]
    with suppress(msgspec.MsgspecError, RecursionError):
        values.insert(0, msgspec.json.decode(text))
    steps, problems = re.sub(r"\[(\d+)\]", r".\1", path).split("."), []
    for value in values:
        body = msgspec.json.decode(msgspec.json.encode(old))
        body = _with(body, inspect.type_info(type(old)), steps, value)
        try:
            return msgspec.convert(body, type(old))
        except msgspec.ValidationError as error:
            problems.append(error)
    raise WhatIfError(f'{called}: {path} cannot be "{text}": {problems[0]}')


def _with(body: Any, shape: inspect.Type, steps: list[str], value: Any) -> Any:
    if isinstance(shape, inspect.UnionType):
        shape = next(one for one in shape.types if not isinstance(one, inspect.NoneType))
    if not steps:
        return _checked(shape, value)
    step, *rest = steps
    match shape:
        case inspect.StructType():
            fields = {one.encode_name: one.type for one in shape.fields}
            inner = fields[one_of("field", step, fields)]
            value = _with((body or {}).get(step), inner, rest, value)
        case inspect.DictType():
            step = ".".join(steps)  # label keys have dots
        case inspect.VarTupleType():
            items = [*(body or ()), None]
            at = int(one_of("index", step, [*map(str, range(len(items)))]))
            items[at] = _with(items[at], shape.item_type, rest, value)
            return [one for one in items if one is not None]
        case _:
            raise WhatIfError(f'there is no field "{step}": what stands before it is a plain value')
    return {key: one for key, one in {**(body or {}), step: value}.items() if one is not None}


def _checked(shape: inspect.Type, value: Any) -> Any:
    """Refuse unknown fields inside a JSON value, too."""
    if isinstance(shape, inspect.StructType) and isinstance(value, dict):
        for key, inner in value.items():
            _with({}, shape, [key], inner)
    elif isinstance(shape, inspect.VarTupleType) and isinstance(value, list):
        for inner in value:
            _with(None, shape.item_type, [], inner)
    return value


def set_image(world: Projection, text: str) -> list[str]:
    """Apply ``[TEMPLATE=]IMAGE``: the machines of that node template, or all, drift (002).

    Return warnings. No object says which image a machine has, so none is taken to have this one.
    """
    template, _, image = text.rpartition("=")
    if not image:
        raise WhatIfError(f'"{text}": write IMAGE or TEMPLATE=IMAGE, as in default=ami-0abc')
    uses = {one.name: made_from.template_name(one) for one in world.sorted(kinds.PROVISIONERS)}
    if template:
        one_of("node template in use", template, set(uses.values()) - {""})
    condition = conditions.true(MACHINE_DRIFTED, Reason.IMAGE, f"image -> {image}")
    drifted, exempt = [disruption_conditions.Part(MACHINE_DRIFTED, condition)], 0
    for name in (name for name, used in uses.items() if template in {"", used}):
        for machine in world.machines_in(name):
            if made_from.is_on(world.settings, machine):
                world.set_conditions(machine, drifted)
            else:
                exempt += 1
    remedy = "--set settings.featureGates.driftEnabled=true shows their roll"
    return [f"drift is off for {counted(exempt, 'machine')}; {remedy}"] if exempt else []


def go_to(world: Projection, text: str) -> None:
    """Go ahead to an RFC 3339 time, or by ``+DURATION``, with nothing done meanwhile."""
    now = world.moment.wall
    try:
        if text.startswith("+"):
            hours = re.sub(r"^\+([0-9.]+)d", lambda days: f"+{float(days[1]) * 24:f}h", text)
            ahead_s = duration.parse(hours[1:])
        else:
            at = datetime.fromisoformat(text)
            ahead_s = (utc(at.replace(tzinfo=at.tzinfo or now.tzinfo)) - now).total_seconds()
    except ValueError:
        raise WhatIfError(f'"{text}" is no time: write {rfc3339(now)}, +36h or +2d') from None
    if not 0 <= ahead_s <= AHEAD_MAX_S:
        raise WhatIfError(f'"{text}" is not within ten years after the input, {rfc3339(now)}')
    world.pass_time(ahead_s)
