"""Which provisioners cannot launch, compete with each other, or cannot renew their nodes?

Must not: validate a provisioner itself (``model.provisioner``, ``engine.ahead``).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from statistics import median

from unmoor.engine.blame import is_on_sale
from unmoor.engine.scene import Template
from unmoor.lifecycle.checking.finding import Cluster, Finding
from unmoor.lifecycle.explaining import history
from unmoor.lifecycle.explaining.document import Result
from unmoor.lifecycle.explaining.provisioner import of_limits
from unmoor.model import names, resources
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.duration import format_duration
from unmoor.model.kinds import PROVISIONERS
from unmoor.model.provisioner import validate
from unmoor.model.requirement import Requirements
from unmoor.model.wording import counted, joined
from unmoor.policy import budgets, lifetime, written
from unmoor.policy.command import Candidate

ASSUMED_LAUNCH_S = 180.0
"""For a replacement and the moved pods to become ready, while the ledger has no measurement."""
WEEK_S = 7 * 24 * 3600
SAMPLE_S = 900
"""Budget schedules are sampled at this interval over the coming week."""
_NAME_LABELS = frozenset({names.PROVISIONER_NAME, names.NODE_POOL})


def configuration(cluster: Cluster) -> Iterator[Finding]:
    """Find invalid fields, and node budgets that never allow a removal."""
    for owner in cluster.view.sorted(PROVISIONERS):
        name = f"provisioner/{owner.name}"
        nodes = [one.node.name for one in cluster.managed.get(owner.name, ())]
        for rule, errors in (
            ("provisioner-unusable", validate(owner)),
            ("provisioner-annotation", written.mistakes(owner)),
        ):
            for error in errors:
                why = str(error).removeprefix(f"{name}: ").removesuffix(f"; {error.remedy}")
                yield cluster.finding(rule, name, why, error.remedy, nodes)
        if closed := joined(
            reason
            for reason in budgets.REASONS
            if not budgets.next_allowed(owner, reason, len(nodes) or 1, 0, cluster.moment.wall)
        ):
            why = f"its budgets allow 0 nodes at all times for: {closed}"
            fix = f"allow at least one node in {names.BUDGETS}, or leave a gap in the schedule"
            yield cluster.finding("node-budget-never-allows", name, why, fix, nodes)


def _templates(cluster: Cluster) -> Iterator[Template]:
    """Those of valid provisioners that a person wrote; node groups are only inferred."""
    simulation = cluster.look.simulation
    for one in simulation.scene.templates if simulation and simulation.types else ():
        owner = cluster.view.provisioner(one.provisioner)
        if owner and not validate(owner) and owner.converted_from != names.FROM_NODE_GROUP:
            yield one


def launching(cluster: Cluster) -> Iterator[Finding]:
    """Find provisioners for which no instance type is left."""
    for one in _templates(cluster):
        name = f"provisioner/{one.provisioner}"
        if one.problem and not one.is_in_order:
            why = one.problem.removeprefix(f"{name}: ")
            fix = "correct spec.requirements; if the instance types exist, add them with --prices"
            if one.remedy:
                why, fix = why.removesuffix(f"; {one.remedy}"), one.remedy
            yield cluster.finding("provisioner-unusable", name, why, fix)
        if one.types and not any(resources.fits(one.daemons, of.allocatable) for of in one.types):
            asked = joined(" ".join(pair) for pair in resources.render(one.daemons).items())
            why = f"DaemonSets request {asked}, more than any of its instance types has"
            fix = "lower their requests, or allow larger instance types"
            yield cluster.finding("daemonset-does-not-fit", name, why, fix)
        if (gate := of_limits(one)).result is Result.REFUSE:
            yield cluster.finding("limit-reached", name, gate.message, gate.remedy)


def competing(cluster: Cluster) -> Iterator[Finding]:
    """Find pairs that offer the same nodes to the same pods; the first is tried first."""
    for first, second in combinations((one for one in _templates(cluster) if one.types), 2):
        mine, theirs = _unnamed(first), _unnamed(second)
        if set(map(str, first.taints)) != set(map(str, second.taints)):
            continue
        both = mine.intersection(theirs)
        if not mine.has_intersection(theirs) or not is_on_sale(second.types, both):
            continue
        name, other = f"provisioner/{second.provisioner}", f"provisioner {first.provisioner}"
        if first.weight == second.weight:
            why = f"{other} has the same weight ({first.weight}) and taints, and allows the same "
            why += "kind of node"
            fix = "give them different weights, or separate them by taints or requirements"
            yield cluster.finding("provisioner-overlap", name, why, fix)
        elif not first.limits and both == theirs and _defines(mine, theirs):
            why = (
                f"{other} excludes it: that has a higher weight ({first.weight} against "
                f"{second.weight}), no limits, and allows every node that this one does"
            )
            fix = f"raise its weight, set limits on {other}, or delete it"
            yield cluster.finding("provisioner-shadowed", name, why, fix)


def _unnamed(template: Template) -> Requirements:
    return Requirements.all_of(one for one in template.requirements if one.key not in _NAME_LABELS)


def _defines(mine: Requirements, theirs: Requirements) -> bool:
    """A custom label that only the other has is a way for pods to ask for it."""
    return mine.compatible(theirs, undefined=names.PROVIDER_LABELS)


def expiry(cluster: Cluster) -> Iterator[Finding]:
    """Find lifetimes shorter than a roll takes (001:64); the cluster replaces one node at a time.

    A provisioner's load is the share of all time that goes into replacing its expired nodes.
    """
    taken = [
        one.duration_seconds
        for one in history.entries(cluster.view)
        if one.duration_seconds
        and one.phase == DisruptionPhase.SUCCEEDED
        and one.action.endswith("/replace")
    ]
    measured_s = median(taken) if taken else None
    basis = f"assuming {format_duration(ASSUMED_LAUNCH_S)} each plus the longest grace period"
    basis = f"by the median of {counted(len(taken), 'past replacement')}" if taken else basis
    rolls = {name: [*_rolls(nodes, measured_s)] for name, nodes in cluster.managed.items()}
    loads = {name: sum(s / max(ttl, 1) for s, ttl in some) for name, some in rolls.items() if some}
    whole = sum(loads.values())
    for name, load in loads.items():
        nodes = cluster.managed[name]
        share = _open_share(cluster, nodes)
        is_main_cause = whole > 1 and load >= 1 / len(loads)
        if not share or not (load > share or is_main_cause):
            continue
        roll_s, ttl_s = sum(s for s, _ in rolls[name]), min(ttl for _, ttl in rolls[name])
        why = (
            f"nodes expire after {format_duration(ttl_s)}, and replacing "
            f"{counted(len(rolls[name]), 'node')} takes {format_duration(round(roll_s))} ({basis})"
        )
        why += f"; budgets allow it {share:.0%} of the time" if share < 1 else ""
        why += f"; other expiries take {whole - load:.0%} of the time" if len(loads) > 1 else ""
        least_s = max(roll_s / share, ttl_s * whole)
        fix = f"raise ttlSecondsUntilExpired well above {format_duration(round(least_s))}"
        called = (one.node.name for one in nodes)
        yield cluster.finding("expiry-too-short", f"provisioner/{name}", why, fix, called)


def _rolls(nodes: Sequence[Candidate], measured_s: float | None) -> Iterator[tuple[float, int]]:
    """Seconds to replace, and to live, of each node that expires; empty ones go all at once."""
    for one in nodes:
        if one.pods and (ttl_s := lifetime.ttl_s(one.machine, one.provisioner)) is not None:
            yield measured_s or ASSUMED_LAUNCH_S + max(pod.grace_s for pod in one.pods), ttl_s


def _open_share(cluster: Cluster, nodes: Sequence[Candidate]) -> float:
    found, errors = budgets.budgets_of(nodes[0].provisioner)
    if errors:
        return 0.0
    times = [cluster.moment.plus(s) for s in range(SAMPLE_S // 2, WEEK_S, SAMPLE_S)]
    allowed = (budgets.least(found, budgets.EXPIRED, len(nodes), at).most for at in times)
    return sum(most != 0 for most in allowed) / len(times)
