"""Finds out which controllers run, which of them disrupts each pool, and what is missing."""

from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any, NamedTuple

from unmoor.analysis.status.schema import (
    ControllerState,
    ControllerStatus,
    ProblemKind,
    SetupProblem,
)
from unmoor.model import handover, names, stored_texts
from unmoor.model.cloudprovider import price_status
from unmoor.model.formatting import format_names, format_price_book
from unmoor.model.installation import Installation, Leader, SelfReport
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS, NODE_POOLS, PROVISIONERS, Resource
from unmoor.model.message import Message
from unmoor.model.moment import MIN_TIME, Moment, rfc3339
from unmoor.model.state import modes, pause
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.modes import handover_state, karpenter_lease, permission

UNMOOR, KARPENTER, NO_OWNER = "unmoor", "karpenter", "none"
INPUT = "input"
"""The kind of a problem that may make the whole answer wrong."""
IGNORED = "ignored"
"""The kind of problem for an annotation or a setting without effect. The headline omits it."""
_KARPENTER_STOPPED = "Karpenter is not running"


class Setup(NamedTuple):
    """The facts that a view lacks.

    ``autoscaler`` launches the cluster's nodes. ``karpenter_pools`` has its NodePools as they were
    read, if unmoor would run beside it. ``gaps`` says what could not be read.
    """

    controller: ControllerStatus
    autoscaler: str
    karpenter_pools: Mapping[str, NodePool] = {}
    installation: Installation = Installation()
    gaps: tuple[SetupProblem, ...] = ()

    def get_owner(self, pool_name: str) -> str:
        """Return which controller is meant to disrupt the pool's nodes."""
        if (pool := self.karpenter_pools.get(pool_name)) is None:
            return self.autoscaler
        if permission.is_handed_over(pool):
            return UNMOOR
        half = handover.find_missing_half(pool.metadata.annotations, pool.spec.disruption.budgets)
        return NO_OWNER if half == "annotation" else self.autoscaler

    def may_disrupt(self, view: View) -> bool:
        """Return whether unmoor's rules for removing nodes apply here, or would after an adoption.

        They do not in webhook mode, or in a cluster without pools and a controller. An input
        without Leases may come from any cluster, and ``--mode`` asks for those rules.
        """
        if not {modes.BESIDE.name, modes.STANDALONE.name}.isdisjoint(view.identity.modes):
            return True
        pools = view.all(NODE_POOLS).values()
        if self.controller.mode == "webhook":
            return any(self.get_owner(pool.name) == UNMOOR for pool in pools)
        is_absent = self.controller.state is ControllerState.ABSENT
        has_pools = any(pool.origin is not Origin.NODE_GROUP for pool in pools)
        has_karpenter = bool(self.installation.list_leases(karpenter_lease.LEASE_NAME))
        return has_pools or has_karpenter or not is_absent or self.autoscaler in {UNMOOR, KARPENTER}

    def list_pools(self, view: View) -> list[NodePool]:
        """Leave out the pools that a report derives from labels if Karpenter has no NodePool."""
        pools, has_karpenter = view.sorted(NODE_POOLS), self.autoscaler == KARPENTER
        return [pool for pool in pools if not (has_karpenter and pool.origin is Origin.NODE_GROUP)]


def find_leader(installation: Installation, name: str, now: datetime) -> Leader | None:
    """Return the Lease of this name, if it is held."""
    status = karpenter_lease.judge_leases(installation.list_leases(name), now)
    leaders = (installation.leaders or ()) if status.state == "alive" else ()
    return next((x for x in leaders if (x.namespace, x.name) == (status.namespace, name)), None)


def list_leaders(installation: Installation, now: datetime) -> list[Leader]:
    """Return unmoor's Leases that are held. That of the controller that acts comes first."""
    return [*filter(None, (find_leader(installation, name, now) for name in names.OWN_LEASES))]


def check_self_report(view: View, installation: Installation, now: datetime) -> list[SetupProblem]:
    """Return the problems that the leader has published, since no other object shows them."""
    leaders, found = list_leaders(installation, now), []
    report = leaders[0].report if leaders else SelfReport()
    if report.missing_permissions:
        cause = f"the controller is {report.missing_permissions}"
        remedy = "restore its roles and their bindings, for example with `helm upgrade`"
        found.append(SetupProblem(ProblemKind.CONTROLLER, cause, remedy))
    if report.kept_settings:
        kept = sorted(report.kept_settings, key=lambda key: key != pause.SETTING)
        cause = (
            f"the ConfigMap {leaders[0].namespace}/{view.identity.settings_name} was deleted, and "
            f"the controller still applies its {format_names(kept)}"
        )
        remedy = "restore it with the settings that you want; a restart would apply the defaults"
        found.append(SetupProblem(ProblemKind.CONTROLLER, cause, remedy))
    return found


def judge_controller(installation: Installation, now: datetime) -> ControllerStatus:
    if installation.leaders is None:
        cause = "cannot be listed" if installation.lease_problem else "are not in the input"
        return ControllerStatus(ControllerState.UNKNOWN, f"unknown, because Leases {cause}")
    acting = find_leader(installation, names.CONTROLLER_LEASE, now)
    observer = find_leader(installation, names.OBSERVER_LEASE, now)
    if leader := acting or observer:
        state = ControllerState.RUNNING if acting else ControllerState.OBSERVING
        mode = f" in {leader.mode} mode" if leader.mode else ""
        message = f"{state}{mode} as {leader.namespace}/{leader.holder.partition('_')[0]}"
        prices = describe_prices(leader.prices, leader.spot_prices)
        since = leader.acquired_at
        return ControllerStatus(state, message, since, leader.mode, prices, bool(observer))
    leader = find_leader(installation, names.WEBHOOK_LEASE, now)
    if leader and not installation.list_leases(names.CONTROLLER_LEASE):
        message = f"running in webhook mode as {leader.namespace}/{leader.holder}"
        state = ControllerState.WEBHOOK_ONLY
        return ControllerStatus(state, message, leader.acquired_at, leader.mode)
    others = {karpenter_lease.LEASE_NAME, names.RESCUE_LEASE}
    own = (x for x in installation.leaders if x.name not in others)
    if (last := max(own, key=lambda x: x.renewed_at or MIN_TIME, default=None)) is None:
        message = f"not found: no namespace has a Lease named {names.CONTROLLER_LEASE}"
        return ControllerStatus(ControllerState.ABSENT, message)
    when = f" since {rfc3339(last.renewed_at.replace(microsecond=0))}" if last.renewed_at else ""
    message = f"stopped: its Lease {last.namespace}/{last.name} has not been renewed{when}"
    mode = last.mode if last.mode == "webhook" else ""
    return ControllerStatus(ControllerState.STOPPED, message, mode=mode)


def describe_prices(source: str, spot_prices: str) -> str:
    """Describe the annotations of a Lease. Older controllers write only the second."""
    kind, problem = price_status.parse_annotation(spot_prices)
    spot = f"spot prices are {kind}" if kind and not source else ""
    if kind == price_status.ESTIMATED:
        spot = "without real spot prices, consolidation neither launches nor replaces spot nodes"
    return "; ".join(filter(None, (format_price_book(source), spot, problem)))


def list_problems(view: View, moment: Moment, setup: Setup) -> list[SetupProblem]:
    """Return what is missing. The problems that leave pools without disruption come first."""
    pools = [pool for pool in view.sorted(NODE_POOLS) if setup.get_owner(pool.name) == UNMOOR]
    owned, now = tuple(pool.name for pool in pools), moment.wall
    problems = [*check_crds(setup, owned)] if setup.may_disrupt(view) else []
    problems += _check_controller(setup, pools)
    problems += check_self_report(view, setup.installation, now)
    problems += _check_missing_pools(view, setup)
    if setup.autoscaler == KARPENTER:
        problems += (*_check_karpenter(view, moment, setup, owned), *_check_handovers(setup))
    leases = (names.CONTROLLER_LEASE, names.WEBHOOK_LEASE)
    leader = next(filter(None, (find_leader(setup.installation, x, now) for x in leases)), None)
    if leader and leader.namespace != view.identity.namespace:
        cause = (
            f"the controller reads its settings in namespace {leader.namespace}, and this report "
            f"in {view.identity.namespace}"
        )
        problems.append(
            SetupProblem(INPUT, cause, f"read the cluster with --namespace {leader.namespace}")
        )
    if problem := setup.installation.lease_problem:
        error = stored_texts.read_list_error(problem)
        cause, remedy = f"leases cannot be listed in all namespaces ({error.cause})", error.remedy
        problems.append(SetupProblem("permission" if remedy else "request", cause, remedy))
    return sorted((*problems, *setup.gaps), key=lambda p: (not p.pools, p.kind != INPUT))


def _check_missing_pools(view: View, setup: Setup) -> Iterator[SetupProblem]:
    if any(gap.kind == INPUT for gap in setup.gaps):
        return  # The pools may exist, although they could not be read.
    known = {"", *setup.karpenter_pools, *(pool.name for pool in setup.list_pools(view))}
    orphans: dict[str, list[str]] = {}
    for node in view.present_nodes():
        name = node.metadata.labels.get(names.NODE_POOL, "")
        if name not in known and not node.is_deleting and view.node_claim_for_node(node):
            orphans.setdefault(name, []).append(node.name)
    for name, nodes in orphans.items():
        cause = f"NodePool {name} does not exist, so nothing replaces {format_names(nodes)}"
        remedy = "recreate the NodePool, or remove its nodes with kubectl delete node"
        yield SetupProblem(ProblemKind.POOL, cause, remedy)


def check_crds(setup: Setup, owned: tuple[str, ...]) -> Iterator[SetupProblem]:
    if setup.controller.mode == "webhook" and not owned:
        return
    unserved = setup.installation.unserved_kinds
    remedies: dict[Resource[Any], str] = {
        DISRUPTIONS: "run `unmoor crds --mode beside | kubectl apply -f -`"
    }
    if owned:
        remedies[DISRUPTIONS] += "; halts were stored there, so first pause a halted rollout's pool"
    if PROVISIONERS.kind in unserved:
        remedy = "check --context, or install Karpenter 1.1 or later"
        remedies |= dict.fromkeys((NODE_POOLS, NODE_CLAIMS), remedy)
    for resource, remedy in remedies.items():
        if resource.kind in unserved:
            cause = f"the CRD {resource.plural}.{resource.group} is not installed"
            yield SetupProblem("crd", cause, remedy, owned)


def _check_controller(setup: Setup, pools: list[NodePool]) -> Iterator[SetupProblem]:
    controller, has_karpenter = setup.controller, setup.autoscaler == KARPENTER
    if not pools or controller.state is ControllerState.UNKNOWN:
        return
    if controller.state is ControllerState.OBSERVING:
        cause = "the only controller runs with --observe"
    elif controller.state is ControllerState.STOPPED:
        cause = (
            f"the controller has stopped, and no longer renews the Lease {names.CONTROLLER_LEASE}"
        )
    elif controller.state is not ControllerState.RUNNING:
        cause = f"no controller holds the Lease {names.CONTROLLER_LEASE}"
    elif has_karpenter and controller.mode == modes.STANDALONE.name:
        cause = "the controller runs in standalone mode, which ignores adopted pools"
    else:
        return
    remedy = (
        f"start `unmoor run --mode {'beside' if has_karpenter else 'standalone'}` without --observe"
    )
    if has_karpenter:
        remedy += f", or run `unmoor release {'--all' if pools[1:] else pools[0].display_ref}`"
    if controller.state is not ControllerState.RUNNING:
        remedy += "; a controller with --no-leader-election cannot be seen"
    yield SetupProblem(ProblemKind.CONTROLLER, cause, remedy, tuple(pool.name for pool in pools))


def _check_karpenter(
    view: View, moment: Moment, setup: Setup, owned: tuple[str, ...]
) -> Iterator[SetupProblem]:
    status = _judge_karpenter(view, moment, setup)
    is_required = owned and view.settings.require_karpenter_lease
    if is_required and status and (remedy := permission.get_karpenter_remedy(status)):
        summary = _KARPENTER_STOPPED if status.state == "stale" else status.message
        yield SetupProblem(KARPENTER, status.message, remedy, owned, summary)


def _judge_karpenter(
    view: View, moment: Moment, setup: Setup
) -> karpenter_lease.KarpenterStatus | None:
    """Only the view of a controller that acts beside Karpenter has that Lease itself."""
    if setup.installation.leaders is not None:
        leases = setup.installation.list_leases(karpenter_lease.LEASE_NAME)
        return karpenter_lease.judge_leases(leases, moment.wall)
    if get_mode(view.identity).needs_karpenter and not view.identity.is_observing:
        return permission.get_karpenter_status(view, moment)
    return None


def find_stopped_provisioner(view: View, moment: Moment, setup: Setup) -> Message | None:
    """Say so if the controller that launches nodes has stopped. Without a Lease, it may run."""
    if setup.autoscaler == KARPENTER:
        status = _judge_karpenter(view, moment, setup)
        if status and status.state == "stale":
            remedy = permission.get_karpenter_remedy(status)
            return Message(_KARPENTER_STOPPED, remedy, status.message)
    elif setup.autoscaler == UNMOOR and setup.controller.state is ControllerState.STOPPED:
        remedy = "start `unmoor run --mode standalone`"
        return Message("unmoor, which launches the nodes, is not running", remedy)
    return None


def _check_handovers(setup: Setup) -> Iterator[SetupProblem]:
    for name, pool in setup.karpenter_pools.items():
        owner = setup.get_owner(name)
        if incomplete := handover_state.describe_missing_half(pool):
            cause = f"the handover of {pool.display_ref} is incomplete: {incomplete[0]}"
            frozen = (name,) if owner == NO_OWNER else ()
            yield SetupProblem(ProblemKind.HANDOVER, cause, incomplete[1], frozen)
        elif owner == UNMOOR and (unserved := handover_state.describe_unserved(pool)):
            yield SetupProblem(ProblemKind.HANDOVER, *unserved, (name,))
