"""What-if edits to a copy of the cluster: ``--set``, ``--delete``, ``--image`` and ``--at``.

Each function raises WhatIfError with the problem and the fix. A misspelled edit is rejected rather
than ignored.
"""

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from datetime import datetime
from difflib import get_close_matches
from typing import Any

import msgspec
from msgspec import inspect
from msgspec.structs import replace

from unmoor.analysis.plan.projection import TIME_BASED_CONDITIONS, Projection
from unmoor.drain.pdbs import pdb_checks
from unmoor.lifecycle import conditions
from unmoor.lifecycle.node_claim import disruption_conditions
from unmoor.model import duration, kinds, names
from unmoor.model.cluster import ConfigMap
from unmoor.model.config import settings
from unmoor.model.config.old_keys import OLD_KEYS
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.pdb import PodDisruptionBudget, compute_pdb_counts
from unmoor.model.formatting import join_limited, pluralize
from unmoor.model.karpenter import node_class, node_pool, v1alpha1, v1alpha5
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.drift_fields import DriftReason
from unmoor.model.karpenter.ec2 import CUSTOM_AMI_FAMILY
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.provisioner import ProvisionerSpec
from unmoor.model.kinds import Resource
from unmoor.model.moment import rfc3339, to_utc
from unmoor.policy.drift import rollout
from unmoor.policy.drift.static import get_template_name, is_drift_enabled

KINDS: dict[str, Resource[Any]] = {
    "provisioner": kinds.NODE_POOLS,
    "nodepool": kinds.NODE_POOLS,
    "awsnodetemplate": kinds.NODE_CLASSES,
    "ec2nodeclass": kinds.NODE_CLASSES,
    "node": kinds.NODES,
    "pod": kinds.PODS,
    "pdb": kinds.PDBS,
}
MAX_AHEAD_S = 10 * 366 * 86_400
EDIT_PATTERN = re.compile(
    r"(?P<object>[^=]+?)\.(?P<path>(?:spec|metadata)\.[^=]+)=(?P<value>.*)", re.DOTALL
)
_V1ALPHA5_ONLY = {*ProvisionerSpec.__struct_encode_fields__} - {"limits", "weight"}
NOT_V1 = re.compile(rf"metadata\.|spec\.(limits\.resources|{'|'.join(sorted(_V1ALPHA5_ONLY))})\b")
_TEMPLATE_PATH = re.compile(
    r"spec\.((subnet|securityGroup|ami)Selector|amiFamily|instanceProfile|launchTemplate)\b"
)
_AFTER = re.compile(r"([0-9]+[smh])+|Never|null")
_PERCENT = re.compile(r"(100|[0-9]{1,2})%")
_EDITABLE = ("spec.", "metadata.labels.", "metadata.annotations.")


class WhatIfError(ValueError):
    """An edit that cannot be made."""


def require_choice(noun: str, value: str, choices: Collection[str]) -> str:
    """Return ``value`` if it is one of ``choices``; otherwise raise with a suggestion."""
    if value in choices:
        return value
    matches = get_close_matches(value, choices, n=1)
    hint = (
        f'did you mean "{matches[0]}"?'
        if matches
        else f"available: {join_limited(sorted(choices)) or 'none'}"
    )
    raise WhatIfError(f'unknown {noun} "{value}"; {hint}')


def _find_object(projection: Projection, text: str, allowed: Collection[str]) -> Any:
    kind, _, name = text.partition("/")
    if kind.lower() not in allowed:
        raise WhatIfError(f'"{text}": use KIND/NAME, where KIND is one of {join_limited(allowed)}')
    objects = projection.all(KINDS[kind.lower()])
    by_name = {"/".join(filter(None, key)): obj for key, obj in objects.items()}
    return by_name[require_choice(kind, name, by_name)]


def delete_objects(projection: Projection, texts: Iterable[str]) -> tuple[str, ...]:
    """Remove each ``pdb/NS/NAME`` and ``pod/NS/NAME`` from the projection.

    Return the names given as ``node/NAME``, which the plan must drain.
    """
    nodes = {}
    for obj in [_find_object(projection, text, ("node", "pod", "pdb")) for text in texts]:
        if not isinstance(obj, kinds.NODES.type):
            projection.drop(obj)
        elif obj.is_deleting:
            raise WhatIfError(f"node {obj.name} is already being deleted; omit it")
        else:
            nodes[obj.name] = obj
    return tuple(nodes)


def set_fields(projection: Projection, texts: Collection[str]) -> None:
    """Apply ``KIND/NAME.PATH=VALUE`` and ``settings.KEY=VALUE``; they are validated together."""
    edited, data, before = {}, {}, dict(projection.all(kinds.PDBS))
    for text in texts:
        if text.startswith("settings.") and "=" in text:
            key, _, value = text.removeprefix("settings.").partition("=")
            data[key] = value
    if data:
        _set_settings(projection, data)
    for text in (text for text in texts if not (text.startswith("settings.") and "=" in text)):
        match = EDIT_PATTERN.fullmatch(text)
        if match is None or not match["path"].startswith(_EDITABLE):
            raise WhatIfError(
                f'"{text}": use KIND/NAME.spec.FIELD=VALUE, KIND/NAME.metadata.labels.KEY=VALUE '
                "(or annotations), or settings.KEY=VALUE"
            )
        old = _find_object(projection, match["object"], KINDS)
        editors: dict[type, Any] = {NodePool: _with_pool_field, NodeClass: _with_class_field}
        edit = editors.get(type(old), with_field)
        edited[kinds.object_ref(old)] = new = edit(
            old, match["path"], match["value"], match["object"]
        )
        if isinstance(new, PodDisruptionBudget) and new.spec.selector != old.spec.selector:
            raise WhatIfError(f'"{text}": a plan cannot recompute a PDB whose selector changed')
        projection.put(new)
    for obj in edited.values():
        _validate(obj)
        if isinstance(obj, PodDisruptionBudget) and obj.spec != before[obj.key].spec:
            projection.put(recompute_pdb_status(projection, obj))
    if texts:
        projection.update_conditions(disruption_conditions.CHECKS)


def enable_consolidation(projection: Projection, pools: Collection[str] = ()) -> None:
    """Turn consolidation on in the named pools, or in all that could consolidate and do not."""
    for pool in projection.sorted(kinds.NODE_POOLS):
        is_off = not (pool.is_consolidation_enabled or pool.is_static)
        if is_off and (not pools or pool.name in pools):
            projection.put(node_pool.with_consolidation(pool))
    projection.update_conditions(TIME_BASED_CONDITIONS)


def recompute_pdb_status(view: Projection, pdb: PodDisruptionBudget) -> PodDisruptionBudget:
    """Return the PDB with the status that kube-controller-manager would write."""
    spec, status, subject = pdb.spec, pdb.status, f"pdb/{'/'.join(pdb.key)}"
    amounts = [n for n in (spec.min_available, spec.max_unavailable) if n is not None]
    if len(amounts) != 1:
        raise WhatIfError(
            f"{subject}: exactly one of spec.minAvailable and spec.maxUnavailable must be set; "
            "--set the other one to null"
        )
    if not (amounts[0] >= 0 if isinstance(amounts[0], int) else _PERCENT.fullmatch(amounts[0])):
        raise WhatIfError(
            f'{subject}: "{amounts[0]}" is not a pod count or percentage; use a value such as 2 or '
            "50%"
        )
    selected = [
        pod for pod in view.all(kinds.PODS).values() if pdb in pdb_checks.get_pdbs(view, pod)
    ]
    if spec.needs_scale and pdb_checks.get_sync_error(pdb, selected):
        return replace(pdb, status=replace(status, disruptions_allowed=0))
    if pdb.sync_error:  # The counts of a failed sync are missing or old.
        healthy = sum(pod.is_ready and not pod.is_deleting for pod in selected)
        status = replace(
            status, expected_pods=len(selected), current_healthy=healthy, conditions=()
        )
    desired, allowed = compute_pdb_counts(spec, status.expected_pods, status.current_healthy)
    status = replace(status, desired_healthy=desired, disruptions_allowed=allowed)
    return replace(pdb, status=replace(status, observed_generation=pdb.metadata.generation))


def _set_settings(view: Projection, data: dict[str, str]) -> None:
    for key in data:
        if key not in OLD_KEYS:  # Reading the settings gives a better error for those.
            require_choice("setting", key, settings.BY_KEY)
    meta = ObjectMeta(name=view.identity.settings_name, namespace=view.identity.namespace)
    config_map = view.get(kinds.CONFIG_MAPS, meta.name, meta.namespace) or ConfigMap(metadata=meta)
    before, after = config_map.data, config_map.data | data
    view.put(replace(config_map, data=after))
    view.settings, errors = settings.read(
        after, settings.Settings(karpenter=view.settings.karpenter)
    )
    for error in errors:
        if error not in settings.read(before)[1]:
            raise WhatIfError(settings.format_flag_error(error, "settings."))
    view.backfill_hashes()  # Drift may have been switched on.


def _validate(obj: Any) -> None:
    for kind, module in ((kinds.NODE_POOLS, node_pool), (kinds.NODE_CLASSES, node_class)):
        if isinstance(obj, kind.type) and (errors := module.validate(obj)):
            raise WhatIfError(str(errors[0]))


def _with_class_field(old: NodeClass, path: str, text: str, subject: str) -> Any:
    """Edit a node class. An EC2NodeClass also takes the fields of an AWSNodeTemplate."""
    if old.template_spec is None and not _TEMPLATE_PATH.match(path):
        return with_field(old, path, text, subject)
    written = v1alpha1.write_node_class(old)
    after = v1alpha1.read_node_class(with_field(written, path, text, subject))
    new = _apply_change(old, v1alpha1.read_node_class(written), after)
    if old.template_spec is not None or new is old:
        return new
    spec = replace(new.spec, role=None) if new.spec.instance_profile else new.spec
    if spec.alias and spec.ami_family not in {None, spec.alias_family, CUSTOM_AMI_FAMILY}:
        spec = replace(spec, ami_selector_terms=())  # The alias named the previous family.
    if not spec.alias:
        spec = replace(spec, ami_family=after.ami_family)
    is_template_only = after.launch_template or after.ami_family == "Ubuntu"
    return replace(new, spec=spec, template_spec=after.template_spec if is_template_only else None)


def _with_pool_field(pool: NodePool, path: str, value: str, subject: str) -> Any:
    is_v1 = pool.origin is Origin.NODE_POOL and not NOT_V1.match(path)
    if is_v1 and path.endswith(("consolidateAfter", "expireAfter")) and not _AFTER.fullmatch(value):
        raise WhatIfError(f'{subject}: {path} is "{value}"; use a duration such as 1h30m, or Never')
    return (with_field if is_v1 else _with_provisioner_field)(pool, path, value, subject)


def _with_provisioner_field(pool: NodePool, path: str, text: str, subject: str) -> Any:
    """Edit a pool by the path of a Provisioner's field, keeping what a Provisioner lacks."""
    written = v1alpha5.write_pool(pool)
    before = v1alpha5.read_pool(written, pool.origin)
    after = v1alpha5.read_pool(with_field(written, path, text, subject), pool.origin)
    if pool.consolidate_after_s is None:  # The policy has no effect, so an edit must not revive it.
        pool = node_pool.with_disruption(pool, consolidation_policy=node_pool.WHEN_EMPTY)
    return _apply_change(pool, before, after)


def _apply_change(base: Any, before: Any, after: Any) -> Any:
    """Return ``base`` with the fields that differ between ``before`` and ``after``."""
    if before == after:
        return base
    if not all(isinstance(value, msgspec.Struct) for value in (base, before, after)):
        return after
    columns = zip(*map(msgspec.structs.astuple, (base, before, after)), strict=True)
    values = (_apply_change(*column) for column in columns)
    return replace(base, **dict(zip(base.__struct_fields__, values, strict=True)))


def with_field(old: Any, path: str, text: str, subject: str) -> Any:
    """Return an edited copy. ``text`` is parsed as JSON if possible; null removes the field."""
    values: list[Any] = [text]
    with suppress(msgspec.MsgspecError, RecursionError):
        values.insert(0, msgspec.json.decode(text))
    steps, problems = re.sub(r"\[(\d+)\]", r".\1", path).split("."), []
    for value in values:
        body = msgspec.json.decode(msgspec.json.encode(old))
        body = _set_path(body, inspect.type_info(type(old)), steps, value)
        try:
            return msgspec.convert(body, type(old))
        except msgspec.ValidationError as error:
            problems.append(error)
    raise WhatIfError(f'{subject}: {path} cannot be "{text}": {problems[0]}')


def _set_path(body: Any, type_info: inspect.Type, steps: list[str], value: Any) -> Any:
    if isinstance(type_info, inspect.UnionType):
        type_info = next(t for t in type_info.types if not isinstance(t, inspect.NoneType))
    if not steps:
        return _check_fields(type_info, value)
    step, *remaining = steps
    match type_info:
        case inspect.StructType():
            fields = {field.encode_name: field.type for field in type_info.fields}
            inner = fields[require_choice("field", step, fields)]
            value = _set_path((body or {}).get(step), inner, remaining, value)
        case inspect.DictType():
            step = ".".join(steps)  # Label keys have dots.
        case inspect.VarTupleType():
            items = [*(body or ()), None]
            index = int(require_choice("index", step, [*map(str, range(len(items)))]))
            items[index] = _set_path(items[index], type_info.item_type, remaining, value)
            return [item for item in items if item is not None]
        case _:
            raise WhatIfError(f'unknown field "{step}": its parent is a scalar value')
    return {key: item for key, item in {**(body or {}), step: value}.items() if item is not None}


def _check_fields(type_info: inspect.Type, value: Any) -> Any:
    """Reject unknown fields inside a JSON value."""
    if isinstance(type_info, inspect.StructType) and isinstance(value, dict):
        for key, inner in value.items():
            _set_path({}, type_info, [key], inner)
    elif isinstance(type_info, inspect.VarTupleType) and isinstance(value, list):
        for inner in value:
            _set_path(None, type_info.item_type, [], inner)
    return value


def set_image(projection: Projection, text: str) -> list[str]:
    """Apply ``[TEMPLATE=]IMAGE``: mark the NodeClaims of that template, or all, as drifted.

    Return warnings. No object records a NodeClaim's image, so none is assumed to have this one.
    """
    template, _, image = text.rpartition("=")
    if not image:
        raise WhatIfError(f'"{text}": use IMAGE or TEMPLATE=IMAGE, as in default=ami-0abc')
    template_names = {p.name: get_template_name(p) for p in projection.sorted(kinds.NODE_POOLS)}
    if template:
        require_choice("node template in use", template, set(template_names.values()) - {""})
    condition = conditions.true(CLAIM_DRIFTED, DriftReason.IMAGE, f"image -> {image}")
    drifted, exempt = [disruption_conditions.ConditionResult(CLAIM_DRIFTED, condition)], 0
    for name in (name for name, used in template_names.items() if template in {"", used}):
        if (pool := projection.node_pool(name)) is not None:
            # The image is a new revision, to which earlier results do not apply.
            for latest in rollout.list_history(projection, pool)[:1]:
                projection.annotate(pool, {names.RESUME_ROLLOUT: latest.name})
        for node_claim in projection.list_original_node_claims(name):
            if is_drift_enabled(projection.settings, node_claim):
                projection.set_conditions(node_claim, drifted)
            else:
                exempt += 1
    remedy = "use --set settings.featureGates.driftEnabled=true to plan their replacement"
    return [f"drift is disabled for {pluralize(exempt, 'machine')}; {remedy}"] if exempt else []


def advance_to(projection: Projection, text: str) -> None:
    """Advance to an RFC 3339 time, or by ``+DURATION``, without running any command."""
    now = projection.moment.wall
    try:
        if text.startswith("+"):
            ahead_s = duration.parse_lenient(text[1:])
        else:
            at = datetime.fromisoformat(text)
            ahead_s = (to_utc(at.replace(tzinfo=at.tzinfo or now.tzinfo)) - now).total_seconds()
    except ValueError:
        raise WhatIfError(
            f'"{text}" is not a valid time; use {rfc3339(now)}, +36h or +2d'
        ) from None
    if not 0 <= ahead_s <= MAX_AHEAD_S:
        raise WhatIfError(f'"{text}" is not within ten years after the input, {rfc3339(now)}')
    projection.advance_time(ahead_s)
