"""Replays a plan on its dump and lists every rule that it violates."""

from collections.abc import Container, Iterable
from datetime import datetime, timedelta
from typing import NamedTuple

from tests.support.analysis.plan_validator import partial_drains
from tests.support.analysis.plan_validator.bill import Bill
from tests.support.analysis.plan_validator.cluster import DumpedCluster
from tests.support.analysis.plan_validator.disruption_rules import DisruptionRules, Violations
from tests.support.analysis.plan_validator.objects import JSON, Node, Pod, dig, satisfies
from tests.support.analysis.plan_validator.scheduling_rules import SchedulingRules, fits

HOURS_PER_MONTH = 730
_SKIPPED_FOR_RESERVATIONS = ("schedulable", "taints", "spread", "pod-affinity")
"""Not checked for reservations: the node may be starting, and peers are not bound yet."""


class Finding(NamedTuple):
    where: str
    rule: str
    message: str


def validate_plan(items: Iterable[JSON], plan: JSON, types: Iterable[JSON]) -> list[Finding]:
    """``items``: the dump's objects. ``types``: as in a ``--prices`` list. Nothing is changed."""
    items, types = list(items), list(types)
    cluster = DumpedCluster(items, types, plan["whatIf"])
    cluster.bill = Bill(items, types, datetime.fromisoformat(plan["at"]))
    partial_drains.finish_running(cluster)
    rules = DisruptionRules(cluster)
    findings = [
        Finding("before", *violation) for violation in _check_totals(cluster, plan["before"])
    ]
    for index, command in enumerate(plan["commands"]):
        now = datetime.fromisoformat(plan["at"]) + timedelta(seconds=command["startSeconds"])
        findings += _check_arrivals(cluster, plan, index)
        violations = _check_command(
            cluster, rules, command, now, datetime.fromisoformat(plan["at"])
        )
        findings += [Finding(f"commands[{index}]", *violation) for violation in violations]
    findings += _check_arrivals(cluster, plan, len(plan["commands"]))
    return findings + [
        Finding("after", *violation) for violation in _check_totals(cluster, plan["after"])
    ]


def _check_arrivals(cluster: DumpedCluster, plan: JSON, before_command: int) -> Iterable[Finding]:
    for number, arrival in enumerate(plan["arrivals"]):
        if arrival["beforeCommand"] == before_command:
            yield from (
                Finding(f"arrivals[{number}]", *violation)
                for violation in _check_arrival(cluster, arrival)
            )


def _check_arrival(cluster: DumpedCluster, arrival: JSON) -> Violations:
    for new in arrival["launched"]:
        # An in-flight machine may have drifted from its Provisioner.
        yield from (
            violation
            for violation in _check_launch(cluster, new, [])
            if "does not allow" not in violation[1]
        )
    for name in arrival["started"]:
        cluster.start(cluster.nodes[name])
    yield from _check_bindings(cluster, arrival["bound"])


def _check_bindings(
    cluster: DumpedCluster, bindings: list[JSON], unchecked: Container[str] = ()
) -> Violations:
    scheduling = SchedulingRules(cluster)
    for binding in bindings:
        pod, node = cluster.pods[binding["pod"]], cluster.nodes[binding["to"]]
        message = f"pending pod {pod.key} to {node.name}"
        if pod.node and not dig(pod.node.raw, "metadata.deletionTimestamp"):
            yield "not-pending", message
        cluster.bind(pod, None)
        yield from (
            (rule, message)
            for rule in scheduling.find_violations(pod, node)
            if rule not in unchecked
        )
        cluster.bind(pod, node)


def _check_command(
    cluster: DumpedCluster,
    rules: DisruptionRules,
    command: JSON,
    now: datetime,
    started_at: datetime,
) -> Violations:
    method, names = command["method"], dict.fromkeys(command["nodes"])
    yield from (("unknown-node", name) for name in names if name not in cluster.nodes)
    removed = [cluster.nodes[name] for name in names if name in cluster.nodes]
    node_pods = (pod for node in removed for pod in node.pods.values())
    evicted = [pod for pod in node_pods if not (pod.is_fixed or pod.is_terminating)]
    staying, displaced = partial_drains.find_nodes_and_pods(cluster, command)
    yield from partial_drains.check(cluster, command)
    evicted = [*displaced, *evicted]
    if method == "termination":
        running = {node.name for node in removed if cluster.is_being_removed(node)}
        expired = {node.name for node in removed if cluster.has_expired(node, now)}
        deleted = cluster.deleted | running | expired
        yield from (("not-deleted", name) for name in names if name not in deleted)
        rules.recover_pdbs([node for node in removed if node.name in running], started_at)
    else:
        for node in (*removed, *staying):
            yield from rules.check_protections(command, node, now)
        yield from rules.check_zonal_shift(command)
        yield from rules.check_node_budgets(method, [*removed, *staying], now)
    if method == "emptiness" and evicted:
        yield "not-empty", evicted[0].key
    yield from rules.check_pdbs(command, evicted)
    targets = {entry["pod"]: entry["to"] for entry in command["moves"]}
    for new in command["replacements"]:
        incoming = [pod for pod in evicted if targets.get(pod.key) == new["name"]]
        yield from _check_launch(cluster, new, incoming)
    yield from _check_moves(cluster, command, removed, evicted)
    launched = filter(None, (cluster.nodes.get(new["name"]) for new in command["replacements"]))
    prices = [
        *(entry.price for entry in removed),
        *(entry.price and -entry.price for entry in launched),
    ]
    saving = sum(filter(None, prices)) if None not in prices else None
    if saving is not None and cluster.bill.commitments:
        after = [*cluster.nodes.values()]
        new = {entry["name"] for entry in command["replacements"]}
        before = [*removed, *(node for node in after if node.name not in new)]
        saving = cluster.bill.get_total(before) - cluster.bill.get_total(after)
    yield from _check_amount("saving", command, saving)
    if method == "consolidation" and command["replacements"] and (saving or 0) <= 0:
        yield "no-saving", f"the replacement saves {saving}"


def _check_launch(cluster: DumpedCluster, new: JSON, incoming: list[Pod]) -> Violations:
    """The cloud may pick any of the types, so each must fit. The plan assumes the first."""
    name, types = new["name"], new["instanceTypes"]
    template = cluster.template(new["provisioner"])
    if template is None or name in cluster.nodes or not set() < set(types) <= cluster.types.keys():
        yield "replacement", f"{name}: its provisioner or a type is unknown, or its name is taken"
        return
    nodes = {kind: cluster.build_node(new, kind) for kind in types}
    for kind, node in nodes.items():
        requirements = (req for req in dig(template, "requirements") if req["key"] in node.labels)
        if not satisfies(node.labels, requirements):
            yield "replacement", f"{new['provisioner']} does not allow {name} as {kind}"
        if not (fits(incoming, node) and all(pod.matches_node(node) for pod in incoming)):
            yield "instance-type", f"{name} as {kind} does not fit its pods"
    first = nodes[types[0]]
    if _differs(new["pricePerHour"], first.price, 1e-6):
        yield "price", f"{name} costs {first.price}, not {new['pricePerHour']}"
    cluster.launch(first)


def _check_moves(
    cluster: DumpedCluster, command: JSON, removed: list[Node], evicted: list[Pod]
) -> Violations:
    unmoved = {(pod.key, pod.node.name): pod for pod in evicted if pod.node}
    for evicted_pod in evicted:
        cluster.bind(evicted_pod, None)
    for removed_node in removed:
        cluster.remove(removed_node)
    reserved = [cluster.pods[entry["pod"]] for entry in command["reserved"]]
    original_nodes = [pod.node for pod in reserved]
    yield from _check_bindings(cluster, command["reserved"], _SKIPPED_FOR_RESERVATIONS)
    scheduling = SchedulingRules(cluster)
    for move in command["moves"]:
        pod, node = unmoved.pop((move["pod"], move["from"]), None), cluster.nodes.get(move["to"])
        message = f"{move['pod']} from {move['from']} to {move['to']}"
        if pod is None or not pod.owner:
            yield "not-recreated", message
        elif node is None:
            yield "unknown-node", message
        else:
            yield from ((rule, message) for rule in scheduling.find_violations(pod, node))
            cluster.bind(pod, node)
    for reserved_pod, original in zip(reserved, original_nodes, strict=True):
        cluster.bind(reserved_pod, original)
    risks = {(entry["pod"], entry["kind"]) for entry in command["risks"]}
    for pod in unmoved.values():
        may_be_lost = not pod.owner or command["method"] == "termination"
        if not (may_be_lost and (pod.key, "no-place" if pod.owner else "naked-pod") in risks):
            yield "unplanned-pod", pod.key


def _check_totals(cluster: DumpedCluster, reported: JSON) -> Violations:
    prices = [node.price for node in cluster.nodes.values()]
    if (reported["nodes"], reported["unpricedNodes"]) != (len(prices), prices.count(None)):
        yield "node-count", f"there are {len(prices)} nodes, {prices.count(None)} without a price"
    total = None if set(prices) == {None} else sum(filter(None, prices))
    if cluster.bill.commitments:
        total = cluster.bill.get_total(cluster.nodes.values())
    yield from _check_amount("price", reported, total)


def _check_amount(rule: str, reported: JSON, usd_per_h: float | None) -> Violations:
    for period, hours, rounding in (("Hour", 1, 1e-6), ("Month", HOURS_PER_MONTH, 0.01)):
        field, actual = f"{rule}Per{period}", usd_per_h and usd_per_h * hours
        if _differs(reported[field], actual, rounding):
            yield rule, f"{field} is {actual}, not {reported[field]}"


def _differs(reported: float | None, actual: float | None, rounding: float) -> bool:
    return (
        reported != actual
        if reported is None or actual is None
        else abs(reported - actual) > rounding
    )
