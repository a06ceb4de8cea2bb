"""What could a person lift, and what would that save on top of the plan?

Each blocker is lifted alone, on a copy of the cluster as the plan leaves it, and the plan goes on
for the nodes that it kept. Workloads may move again there: a large plan has moved most of them,
which would hide every saving. That is an estimate for a long wait. ``Scope.prices_all`` lifts the
blocker before the first command and plans everything again, which is what a what-if does.

Must not: call something a blocker that no verdict of the methods gives as a reason.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from unmoor.lifecycle.planning.commands import per_hour, per_month
from unmoor.lifecycle.planning.document import Blocker
from unmoor.lifecycle.planning.projection import BY_TIME, Projection
from unmoor.lifecycle.planning.sequence import Sequence
from unmoor.model import kinds, names
from unmoor.model.base import Object
from unmoor.model.provisioner import Consolidation, Provisioner
from unmoor.model.settings import SETTINGS
from unmoor.policy import drain, observing, pause, pods, protection, stalls
from unmoor.policy.command import Candidate
from unmoor.policy.costs import total
from unmoor.policy.verdict import Reason, Verdict

NODE_LOOKS = 4_000
"""By default blockers get so many looks in all, divided by the nodes that are left."""
RESPECT = "unmoor.movedWorkloadRespect"
TYPE_RESPECT = "unmoor.replacedTypeRespect"
LIFTED_SETTINGS: Mapping[str, tuple[Any, str]] = {
    "unmoor.spotToSpot": (True, "set it to true, and accept more interruptions"),
    "unmoor.leastSaving": (
        0.0,
        "lower it: it is the share of the price that a replacement must save",
    ),
    RESPECT: (0.0, "nothing: it lapses by itself; raise --wait to plan on"),
    TYPE_RESPECT: (0.0, "nothing: it lapses by itself"),
    "unmoor.nodesGoingMostPerProvisioner": (None, "raise it"),
    "unmoor.nodesGoingMost": (None, "raise it"),
    "unmoor.paused": ("", "remove it"),
    "unmoor.observe": ((), "remove it"),
}
"""Settings that refusals name: the value that lifts each, and the remedy."""
SETTING = "Setting"
BOUNDS = {
    names.MIN_VALUES: "minValues",
    names.MAX_NODES: "limits.nodes",
    names.MIN_NODES: "minimum",
}
"""The annotation that holds each bound of a pool, and what people call it."""


class _Cause(NamedTuple):
    kind: str
    name: str
    reason: Reason
    remedy: str


_Lift = Callable[[Projection], None]


def ranked(
    first: Projection, ended: Sequence, progress: Callable[[str], None]
) -> tuple[Blocker, ...]:
    """Return the blockers of a sequence that began at ``first``, simulated ones first, by money."""
    world = ended.world
    kept, lifts = _gathered(world, ended.verdicts)
    freed = _freed(kept)
    prices = {node.name: world.price_of(node) for node in world.sorted(kinds.NODES)}
    most = {cause: total(prices[name] for name in nodes) for cause, nodes in freed.items()}
    looks, found = NODE_LOOKS // max(len(prices), 1), list[Blocker]()
    # Settings keep many nodes and take many looks, so they get what the others leave.
    for cause in sorted(kept, key=lambda one: (one.kind == SETTING, -(most[one] or 0), one)):
        saving, is_simulated = most[cause], not freed[cause]
        progress(f"blocker {len(found) + 1} of {len(kept)}: {cause.kind} {cause.name}")
        exact = None if saving is None else _replanned(first, ended, lifts[cause])
        if exact is not None:
            saving, is_simulated = exact, True
        elif saving and (looks > 1 or ended.scope.prices_all):
            steps = len(freed[cause]) + 1 if ended.scope.prices_all else looks
            scope = replace(ended.scope, deleted=(), steps=steps)
            # That wait ends for all nodes; a narrower search would find other commands.
            if not (is_wait := ended.is_complete and cause.name == RESPECT):
                scope = replace(scope, nodes=frozenset(freed[cause]))
            lapsed = _setting(RESPECT, 0.0)
            more = Sequence(
                _lifted(world, [lapsed, *lifts[cause]]), scope, ended.caches, is_scored=is_wait
            )
            savings = [one.saving_per_hour for one in more]
            looks -= len(savings) + 1
            if more.is_complete:
                saving, is_simulated = total(savings), True
        money = per_hour(saving), per_month(saving)
        found.append(Blocker(*cause, tuple(kept[cause]), *money, is_simulated, exact is not None))
    return tuple(sorted(found, key=_rank))


def _freed(kept: Mapping[_Cause, Collection[str]]) -> dict[_Cause, list[str]]:
    """The nodes that nothing else keeps. A method that is off does not hold back the others."""
    holding = {cause: cause.reason is not Reason.NOT_CONFIGURED for cause in kept}
    holders = Counter(name for cause in kept if holding[cause] for name in kept[cause])
    return {
        cause: [name for name in nodes if holders[name] == int(holding[cause])]
        for cause, nodes in kept.items()
    }


def lapses(one: Blocker) -> bool:
    """True for a wait that earlier commands cause, mostly the plan's own: nobody has to lift it."""
    return one.kind == SETTING and one.name in {RESPECT, TYPE_RESPECT}


def _rank(one: Blocker) -> tuple[object, ...]:
    saving = one.saving_per_hour or 0.0
    group = (saving <= 0, lapses(one), not one.is_simulated)
    return (*group, -saving, -len(one.nodes), one.kind, one.name)


def _lifted(original: Projection, lifts: list[_Lift]) -> Projection:
    world = Projection(original, original.moment)
    for lift in lifts:
        lift(world)
    return world


def _replanned(first: Projection, ended: Sequence, lifts: list[_Lift]) -> float | None:
    """USD per hour by which a new plan ends lower; None if not asked for, or one is cut short."""
    if not (ended.scope.prices_all and ended.is_complete):
        return None
    again = Sequence(_lifted(first, lifts), ended.scope)
    again.world.mark(BY_TIME)
    list(again)
    old, new = (
        sum(one.price_of(node) or 0.0 for node in one.sorted(kinds.NODES))
        for one in (ended.world, again.world)
    )
    return old - new if again.is_complete else None


def _gathered(
    world: Projection, verdicts: tuple[Verdict, ...]
) -> tuple[dict[_Cause, dict[str, None]], dict[_Cause, list[_Lift]]]:
    """For each cause, the nodes that it keeps and the edits that lift it."""
    said: dict[str, list[Verdict]] = {}
    for one in verdicts:
        said.setdefault(one.subject.name, []).append(one)
    kept: dict[_Cause, dict[str, None]] = {}
    lifts: dict[_Cause, list[_Lift]] = {}
    patience = pods.patience_of(world)
    for node in world.sorted(kinds.NODES):
        machine, provisioner = world.machine_of(node), world.provisioner(node.provisioner_name)
        if machine is None or provisioner is None or node.name not in said:
            continue
        blocking = pods.blocking(world.pods_on(node.name), world.moment, patience)
        candidate = Candidate(node, machine, provisioner, blocking)
        reasons = {one.reason for one in said[node.name]}
        for cause, lift in (
            *_of_pods(world, candidate),
            *_of_annotations(world, candidate),
            *_of_bounds(world, said[node.name]),
            *_of_settings(provisioner, said[node.name]),
        ):
            if cause.reason in reasons:
                kept.setdefault(cause, {})[node.name] = None
                lifts.setdefault(cause, []).append(lift)
    return kept, lifts


def _of_pods(world: Projection, candidate: Candidate) -> Iterator[tuple[_Cause, _Lift]]:
    over = partial(drain.budgets_over, world)
    stalling = stalls.stalling(candidate.pods, over)
    narrow = stalls.too_narrow(filter(pods.may_return, candidate.pods), over)
    for pod in candidate.pods:
        for number, budget in enumerate(drain.budgets_over(world, pod)):
            if number:
                why = (Reason.TWO_BUDGETS, "let no other budget select the same pods")
            elif drain.is_exhausted(budget, pod) or budget in stalling:
                why = (
                    Reason.BUDGET,
                    "let it allow one eviction: loosen it, or add a ready replica",
                )
            elif budget.key in narrow:
                why = (Reason.BUDGET, "widen it, or stop its pods from tolerating the cordon")
            else:
                continue
            yield _Cause(kinds.BUDGETS.kind, "/".join(budget.key), *why), _dropping(budget)
    for one in protection.of_pods(world, candidate, candidate.pods, world.moment):
        remedy = f"remove the pod annotation {one.annotation}"
        cause = _Cause(*pods.workload_of(world, one.pod), Reason.DO_NOT_EVICT, remedy)
        yield cause, _removing(one.pod, *protection.POD_ANNOTATIONS)


def _of_annotations(world: Projection, candidate: Candidate) -> Iterator[tuple[_Cause, _Lift]]:
    node, provisioner, moment = candidate.node, candidate.provisioner, world.moment
    for obj, reason, key, is_set in (
        (node, Reason.DO_NOT_DISRUPT, protection.of_node(node, candidate.machine), True),
        (node, Reason.DO_NOT_CONSOLIDATE, names.DO_NOT_CONSOLIDATE, True),
        (node, Reason.PAUSED, names.PAUSED, pause.of_node(node, moment)),
        (provisioner, Reason.PAUSED, names.PAUSED, pause.of_provisioner(provisioner, moment)),
        (provisioner, Reason.OBSERVED, names.OBSERVE, observing.is_marked(provisioner)),
    ):
        if is_set:
            kind = kinds.NODES.kind if obj is node else _kind(provisioner)
            yield (
                _Cause(kind, obj.name, reason, f"remove its annotation {key}"),
                _removing(obj, key),
            )
    for reason, key, remedy in (
        (Reason.BUDGET_SPENT, names.BUDGETS, "raise its budgets, or wait for their schedule"),
        (Reason.TTL_RUNNING, names.CONSOLIDATE_AFTER, "shorten consolidateAfter, or wait"),
    ):
        if key in provisioner.metadata.annotations:
            cause = _Cause(_kind(provisioner), provisioner.name, reason, remedy)
            if reason is Reason.TTL_RUNNING and provisioner.ttl_after_empty_s:
                yield cause, _without_empty_ttl(provisioner)  # which is what WhenEmpty becomes
            else:
                yield cause, _removing(provisioner, key)


def _of_bounds(world: Projection, said: list[Verdict]) -> Iterator[tuple[_Cause, _Lift]]:
    """The pool that a refusal names may be the replacement's, not the node's."""
    for evidence in (one.evidence for one in said if one.reason is Reason.POOL_BOUND):
        if pool := world.provisioner(str(evidence["pool"])):
            key = str(evidence["bound"])
            cause = _Cause(_kind(pool), pool.name, Reason.POOL_BOUND, f"relax its {BOUNDS[key]}")
            yield cause, _removing(pool, key)


def _of_settings(provisioner: Provisioner, said: list[Verdict]) -> Iterator[tuple[_Cause, _Lift]]:
    if not provisioner.is_consolidation_enabled:
        spec = replace(
            provisioner.spec,
            consolidation=Consolidation(enabled=True),
            ttl_seconds_after_empty=None,
        )
        remedy = _how_to_consolidate(provisioner)
        cause = _Cause(_kind(provisioner), provisioner.name, Reason.NOT_CONFIGURED, remedy)
        yield cause, lambda world: world.put(replace(provisioner, spec=spec))
    for one in said:
        if key := next((key for key in LIFTED_SETTINGS if key in one.message), ""):
            value, remedy = LIFTED_SETTINGS[key]
            yield _Cause(SETTING, key, one.reason, remedy), _setting(key, value)


def _how_to_consolidate(provisioner: Provisioner) -> str:
    if provisioner.converted_from:
        return (
            "use consolidationPolicy WhenEmptyOrUnderutilized, and a duration as consolidateAfter"
        )
    also = "" if provisioner.ttl_after_empty_s is None else ", and remove spec.ttlSecondsAfterEmpty"
    return f"set spec.consolidation.enabled to true{also}"


def _kind(provisioner: Provisioner) -> str:
    return provisioner.converted_from or kinds.PROVISIONERS.kind


def _without_empty_ttl(provisioner: Provisioner) -> _Lift:
    spec = replace(provisioner.spec, ttl_seconds_after_empty=0)
    return lambda world: world.put(replace(provisioner, spec=spec))


def _dropping(obj: Object) -> _Lift:
    return lambda world: world.drop(obj)


def _removing(obj: Object, *annotations: str) -> _Lift:
    def lift(world: Projection) -> None:
        # Before the first command the object may be elsewhere, or not exist yet.
        if there := world.all(kinds.KINDS[kinds.KIND_OF[type(obj)]]).get(obj.key):
            world.annotate(there, dict.fromkeys(annotations))

    return lift


def _setting(key: str, value: object) -> _Lift:
    def lift(world: Projection) -> None:
        changed = {one.attribute: value for one in SETTINGS if one.key == key}
        world.settings = replace(world.settings, **changed)

    return lift
