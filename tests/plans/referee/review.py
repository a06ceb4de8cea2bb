"""Plays a plan on its dump, command by command, and lists every rule that it breaks."""

from __future__ import annotations

from collections.abc import Container, Iterable
from datetime import datetime, timedelta
from typing import NamedTuple

from tests.plans.referee.cluster import Cluster
from tests.plans.referee.objects import JSON, Node, Pod, dig, satisfies
from tests.plans.referee.permission import Faults, Permission
from tests.plans.referee.placement import Placement, fits

HOURS_PER_MONTH = 730
_LATER = ("schedulable", "taints", "spread", "pod-affinity")
"""Not asked of reserved room: its node may be starting, and the pod's peers are not bound yet."""


class Finding(NamedTuple):
    where: str
    rule: str
    message: str


def review(items: Iterable[JSON], plan: JSON, types: Iterable[JSON]) -> list[Finding]:
    """``items``: the dump's objects. ``types``: as in a ``--prices`` list. Nothing is changed."""
    cluster = Cluster(items, types, plan["whatIf"])
    permission = Permission(cluster)
    found = [Finding("before", *one) for one in _totals(cluster, plan["before"])]
    for number, command in enumerate(plan["commands"]):
        now = datetime.fromisoformat(plan["at"]) + timedelta(seconds=command["startSeconds"])
        found += _arrivals(cluster, plan, number)
        faults = _command(cluster, permission, command, now)
        found += [Finding(f"commands[{number}]", *one) for one in faults]
    found += _arrivals(cluster, plan, len(plan["commands"]))
    return found + [Finding("after", *one) for one in _totals(cluster, plan["after"])]


def _arrivals(cluster: Cluster, plan: JSON, before_command: int) -> Iterable[Finding]:
    for number, arrival in enumerate(plan["arrivals"]):
        if arrival["beforeCommand"] == before_command:
            yield from (Finding(f"arrivals[{number}]", *one) for one in _arrival(cluster, arrival))


def _arrival(cluster: Cluster, arrival: JSON) -> Faults:
    for new in arrival["launched"]:
        # A machine that is starting may have drifted from its Provisioner.
        yield from (one for one in _launch(cluster, new, []) if "does not allow" not in one[1])
    for name in arrival["started"]:
        cluster.start(cluster.nodes[name])
    yield from _bindings(cluster, arrival["bound"])


def _bindings(cluster: Cluster, bindings: list[JSON], unchecked: Container[str] = ()) -> Faults:
    placement = Placement(cluster)
    for one in bindings:
        pod, node = cluster.pods[one["pod"]], cluster.nodes[one["to"]]
        words = f"waiting pod {pod.key} to {node.name}"
        if pod.node and not dig(pod.node.raw, "metadata.deletionTimestamp"):
            yield "not-waiting", words
        cluster.bind(pod, None)
        yield from ((rule, words) for rule in placement.broken(pod, node) if rule not in unchecked)
        cluster.bind(pod, node)


def _command(cluster: Cluster, permission: Permission, command: JSON, now: datetime) -> Faults:
    method, names = command["method"], dict.fromkeys(command["nodes"])
    yield from (("unknown-node", name) for name in names if name not in cluster.nodes)
    going = [cluster.nodes[name] for name in names if name in cluster.nodes]
    there = (pod for node in going for pod in node.pods.values())
    evicted = [pod for pod in there if not (pod.is_fixed or pod.is_terminating)]
    if method == "termination":
        yield from (("not-deleted", name) for name in names if name not in cluster.deleted)
    else:
        for node in going:
            yield from permission.protections(method, node, now)
        yield from permission.node_budgets(method, going, now)
    if method == "emptiness" and evicted:
        yield "not-empty", evicted[0].key
    yield from permission.pod_budgets(command, evicted)
    targets = {one["pod"]: one["to"] for one in command["moves"]}
    for new in command["replacements"]:
        guests = [pod for pod in evicted if targets.get(pod.key) == new["name"]]
        yield from _launch(cluster, new, guests)
    yield from _moves(cluster, command, going, evicted)
    come = filter(None, (cluster.nodes.get(new["name"]) for new in command["replacements"]))
    prices = [*(one.price for one in going), *(one.price and -one.price for one in come)]
    saving = sum(filter(None, prices)) if all(prices) else None
    yield from _money("saving", command, saving)
    if method == "consolidation" and command["replacements"] and (saving or 0) <= 0:
        yield "no-gain", f"the replacement saves {saving}"


def _launch(cluster: Cluster, new: JSON, guests: list[Pod]) -> Faults:
    """The cloud may pick any of the types, so each must do; the plan goes on with the first."""
    name, types = new["name"], new["instanceTypes"]
    template = cluster.template(new["provisioner"])
    if template is None or name in cluster.nodes or not set() < set(types) <= cluster.types.keys():
        yield "replacement", f"{name}: its provisioner or a type is unknown, or its name is taken"
        return
    nodes = {kind: cluster.node_for(new, kind) for kind in types}
    for kind, node in nodes.items():
        known = (one for one in dig(template, "requirements") if one["key"] in node.labels)
        if not satisfies(node.labels, known):
            yield "replacement", f"{new['provisioner']} does not allow {name} as {kind}"
        if not (fits(guests, node) and all(pod.wants(node) for pod in guests)):
            yield "instance-type", f"{name} as {kind} does not take its pods"
    first = nodes[types[0]]
    if _differs(new["pricePerHour"], first.price, 1e-6):
        yield "price", f"{name} costs {first.price}, not {new['pricePerHour']}"
    cluster.launch(first)


def _moves(cluster: Cluster, command: JSON, going: list[Node], evicted: list[Pod]) -> Faults:
    left = {(pod.key, pod.node.name): pod for pod in evicted if pod.node}
    for gone in going:
        cluster.remove(gone)
    guests = [cluster.pods[one["pod"]] for one in command["reserved"]]
    homes = [pod.node for pod in guests]
    yield from _bindings(cluster, command["reserved"], _LATER)
    placement = Placement(cluster)
    for move in command["moves"]:
        pod, node = left.pop((move["pod"], move["from"]), None), cluster.nodes.get(move["to"])
        words = f"{move['pod']} from {move['from']} to {move['to']}"
        if pod is None or not pod.owner:
            yield "no-successor", words
        elif node is None:
            yield "unknown-node", words
        else:
            yield from ((rule, words) for rule in placement.broken(pod, node))
            cluster.bind(pod, node)
    for guest, home in zip(guests, homes, strict=True):
        cluster.bind(guest, home)
    risks = {(one["pod"], one["kind"]) for one in command["risks"]}
    for pod in left.values():
        may_be_lost = not pod.owner or command["method"] == "termination"
        if not (may_be_lost and (pod.key, "no-place" if pod.owner else "naked-pod") in risks):
            yield "forgotten-pod", pod.key


def _totals(cluster: Cluster, said: JSON) -> Faults:
    prices = [one.price for one in cluster.nodes.values()]
    if (said["nodes"], said["unpricedNodes"]) != (len(prices), prices.count(None)):
        yield "node-count", f"there are {len(prices)} nodes, {prices.count(None)} without a price"
    yield from _money("price", said, None if set(prices) == {None} else sum(filter(None, prices)))


def _money(what: str, said: JSON, usd_per_h: float | None) -> Faults:
    for period, hours, rounding in (("Hour", 1, 1e-6), ("Month", HOURS_PER_MONTH, 0.01)):
        field, found = f"{what}Per{period}", usd_per_h and usd_per_h * hours
        if _differs(said[field], found, rounding):
            yield what, f"{field} is {found}, not {said[field]}"


def _differs(said: float | None, found: float | None, rounding: float) -> bool:
    return said != found if said is None or found is None else abs(said - found) > rounding
