"""Keeps voluntary drains in one domain: the annotation ``unmoor.dev/rollout-topology-key``.

It names a node label, for which ``zone``, ``region`` and ``hostname`` are accepted as short forms.
A command that moves pods holds the domain of its nodes until those pods are ready, or for at most
``unmoor.maxWait``. All pools that name the same key respect that hold. A node without the label is
a domain of its own, so a wrong key makes a rollout slow, but neither stops it nor lets it drain two
zones at once. If the domains are zones, one that is down counts as the current domain.

A drain that stalls releases its domain once the pods that it has moved are ready. It evicts again
only between the drains of other domains, unless its node is deleted or about to reach a deadline.
Nodes with other pods of the workload on which it stalled wait for it.
"""

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime
from math import inf
from typing import NamedTuple

from unmoor.drain.recovery import stall, workload_recovery
from unmoor.drain.recovery.workload_recovery import UnrecoveredWorkload
from unmoor.drain.workloads.workload_health import OPT_OUT_REMEDY
from unmoor.model import names, spelling
from unmoor.model.config.settings import DEFAULT_MAX_WAIT_S, MAX_WAIT
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.model.validation import FieldError, truncate_text
from unmoor.policy.budgets import voluntary_commands
from unmoor.policy.types import Candidate, Command, RemovalRejection
from unmoor.steps.verdict import Reason

FIELD = f"metadata.annotations[{names.ROLLOUT_TOPOLOGY_KEY}]"
UNLABELED_PREFIX = "node/"
"""Starts the domain of a node that lacks the label. No label value has a slash."""
UNKNOWN = "an unknown domain"
"""The domain of a running command that has not recorded one, and whose nodes are gone."""
_SPELLINGS = {
    **{spelling.fold(key): key for key in (names.ZONE, names.REGION, names.HOSTNAME)},
    **dict.fromkeys(("zone", "az", "availabilityzone"), names.ZONE),
    "region": names.REGION,
    "hostname": names.HOSTNAME,
}


class Domain(NamedTuple):
    """A topology key with one of its values."""

    key: str
    value: str


class DomainTurn(NamedTuple):
    """A command that keeps drains in its domain.

    ``unready`` is set if the command no longer waits for its pods, and the hold then ends by
    ``until``, unless that is None.
    """

    command: Disruption
    value: str
    unready: tuple[UnrecoveredWorkload, ...] = ()
    until: datetime | None = None


def get_key(pool: NodePool) -> str:
    """Return the pool's topology key, or "" if it has none."""
    text = pool.metadata.annotations.get(names.ROLLOUT_TOPOLOGY_KEY)
    return normalize_key(text) if text else ""


def normalize_key(text: str) -> str:
    return names.normalize_label(_SPELLINGS.get(spelling.fold(text), text.strip()))


def validate_key(pool: NodePool) -> tuple[FieldError, ...]:
    """Return an error if the annotation cannot be the key of a label."""
    text = pool.metadata.annotations.get(names.ROLLOUT_TOPOLOGY_KEY)
    if text is None or ((key := get_key(pool)) and not names.check_qualified_name(key)):
        return ()
    problem = "it is not a label key, so nodes go one at a time" if key else "it is empty"
    remedy = f"use one label of the pool's nodes, such as {names.ZONE}"
    return (FieldError(pool.display_ref, FIELD, truncate_text(text), problem, remedy),)


def get_domain(pool: NodePool, node: Node) -> Domain | None:
    """Return the node's domain, or None if its pool has no topology key."""
    if not (key := get_key(pool)):
        return None
    return Domain(key, node.metadata.labels.get(key) or UNLABELED_PREFIX + node.name)


def get_drain_domain(candidate: Candidate) -> Domain | None:
    """Return the domain that the node's drain needs. An empty node moves no pod, and needs none."""
    return get_domain(candidate.node_pool, candidate.node) if candidate.pods else None


def waits_for_outage(candidate: Candidate, down_zones: Collection[str]) -> bool:
    """Return whether draining the node would take pods from a second zone."""
    domain = get_drain_domain(candidate) if down_zones else None
    is_zonal = domain is not None and domain.key in {names.ZONE, names.ZONE_ID}
    return is_zonal and candidate.node.metadata.labels.get(names.ZONE) not in down_zones


def record(view: View, command: Command) -> dict[str, str]:
    """Return the domains that a new command records, by topology key."""
    nodes = (view.node(node.name) for node in command.drained_nodes)
    is_held = voluntary_commands.is_voluntary(command.method)
    return dict(_list_domains(view, filter(None, nodes))) if is_held else {}


def _list_domains(view: View, nodes: Iterable[Node]) -> Iterator[Domain]:
    for node in nodes:
        pool = view.node_pool(node.node_pool_name)
        if (domain := pool and get_domain(pool, node)) and any(
            not (pod.is_daemon_or_static or pod.is_terminal) for pod in view.pods_on(node.name)
        ):
            yield domain


def find_holds(
    view: View, key: str, now: datetime, own: Disruption | None = None
) -> list[DomainTurn]:
    """Return the holds on a key's domains, newest first. ``own`` is being validated."""
    holds: list[DomainTurn] = []
    limit_s = view.settings.max_wait_s
    limit_s = DEFAULT_MAX_WAIT_S if limit_s is None else limit_s
    # Once drains have moved on to another domain, a workload that lacks pods has another cause.
    later: set[str] = set()
    for command in reversed(voluntary_commands.list_ahead(view, own)):
        value = command.spec.domains.get(key)
        if command.is_running and not command.stall:
            holds += (
                DomainTurn(command, found) for found in _list_running_values(view, command, key)
            )
        elif value and later <= {value} and workload_recovery.has_stopped_waiting(command):
            until = add_seconds(command.ended_at or now, limit_s) if limit_s < inf else None
            is_over = until is not None and until <= now
            if not is_over and (unready := workload_recovery.find_short_of_pods(view, command)):
                holds.append(DomainTurn(command, value, tuple(unready), until))
        if value and command.has_drained:
            later.add(value)
    return holds


def find_hold_against(
    view: View, command: Disruption, domain: Domain, now: datetime
) -> DomainTurn | None:
    """Return the hold of another domain for which a drain that has begun must wait.

    A command that has not begun to drain does not count, so the drain has its turn while the next
    command is validated. Its progress then takes the domain back. A stall also ends when a pod
    leaves by itself, so of two drains that are not stalled, the older one waits.
    """
    for hold in find_holds(view, domain.key, now):
        other = hold.command
        is_ahead = command.stall or other.sort_key > command.sort_key
        if (
            is_ahead
            and other.has_drained
            and other.uid != command.uid
            and hold.value != domain.value
        ):
            return hold
    return None


def _list_running_values(view: View, command: Disruption, key: str) -> list[str]:
    """The record is missing if the key is newer than the command."""
    if key in command.spec.domains:
        return [command.spec.domains[key]]
    nodes = stall.list_remaining_nodes(view, command)
    if values := {domain.value for domain in _list_domains(view, nodes) if domain.key == key}:
        return sorted(values)
    pools = filter(None, map(view.node_pool, command.spec.node_pools))
    return [UNKNOWN] if command.moved and key in map(get_key, pools) else []


def check(view: View, candidate: Candidate, holds: Iterable[DomainTurn]) -> RemovalRejection | None:
    """Return why the node must wait for another domain, given the holds for its pool's key."""
    if (domain := get_drain_domain(candidate)) is None:
        return None
    for hold in holds:
        if hold.value == domain.value or _has_unready_pods(view, candidate, hold):
            continue
        name = hold.command.name
        message = describe_hold(domain, hold)
        evidence = {"disruption": name, "domain": hold.value}
        if hold.unready:
            end = f", or until {rfc3339(hold.until)} ({MAX_WAIT})" if hold.until else ""
            message += f"{end}: {hold.unready[0]}"
            evidence |= {"until": rfc3339(hold.until)} if hold.until else {}
            remedy = _get_remedy(name)
            return RemovalRejection(Reason.DOMAIN_NOT_RECOVERED, message, evidence, remedy=remedy)
        return RemovalRejection(Reason.OTHER_DOMAIN, message, evidence)
    return None


def _get_remedy(command_name: str) -> str:
    delete = f"kubectl delete disruption {command_name}"
    return f"fix the workload, {OPT_OUT_REMEDY}, or run {delete} to go on"


def describe_hold(domain: Domain, hold: DomainTurn) -> str:
    return (
        f"it is in {domain.value}, and drains stay in {hold.value} ({domain.key}) until the "
        f"pods that disruption {hold.command.name} moves are ready"
    )


def _has_unready_pods(view: View, candidate: Candidate, hold: DomainTurn) -> bool:
    """Return whether the unready pods are on this node, so that they may recover by leaving it."""
    unready = (pod for found in hold.unready for pod in view.unready_pods_owned_by(found.owner.uid))
    return any(pod.node_name == candidate.node.name and not pod.is_deleting for pod in unready)


def find_last_command(view: View, key: str, method: str) -> Disruption | None:
    """Return the method's last command in any domain of the key. Its rollout continues there."""
    commands = reversed(voluntary_commands.list_ahead(view))
    started = (c for c in commands if c.spec.method == method and (c.is_running or c.has_drained))
    return next((command for command in started if key in command.spec.domains), None)


def get_current_domain(view: View, pool: NodePool, method: str, now: datetime) -> str:
    """Return the domain that is held now, or else that of the method's last command, or ""."""
    if not (key := get_key(pool)):
        return ""
    if holds := find_holds(view, key, now):
        return holds[0].value
    last = find_last_command(view, key, method)
    return last.spec.domains[key] if last else ""
