"""Hands NodePools over to unmoor and back, for ``unmoor adopt`` and ``unmoor release``."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import suppress
from difflib import get_close_matches
from http import HTTPStatus
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.analysis.check.adoption import Difference
from unmoor.errors import Failure
from unmoor.kube.request import FIELD_MANAGER
from unmoor.model import gitops, handover, names
from unmoor.model.core import taint
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, join_limited, pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, NODES, PODS
from unmoor.runtime.ports import Api, ApiError, PortError, Query

MAX_ATTEMPTS = 5
"""Karpenter updates a pool's status often, and each update makes a patch conflict."""
WARNING_TIMEOUT_S = 2.0
"""How long the read for a warning may take, once every pool is released."""
_CONTROLS = {
    names.PACE: "pace",
    names.ROLLOUT_AFTER: "rollout order",
    names.ROLLOUT_DEADLINE: "rollout deadline",
    names.ROLLOUT_TOPOLOGY_KEY: "topology key",
    names.MAINTENANCE_WINDOWS: "windows",
}

Action = Literal["adopt", "release"]


class ChangeOptions(NamedTuple):
    """How pools are changed. Without ``surge``, an adoption does not turn surges on."""

    send: Literal["yes", "dry-run", "no"] = "yes"
    force: bool = False
    surge: bool = True


class PoolChange(msgspec.Struct, frozen=True, kw_only=True):
    """The change to one NodePool. ``patch`` is a merge patch, or None if nothing changes."""

    name: str
    result: Literal["adopted", "released", "unchanged", "skipped", "refused"]
    patch: JSON | None = None
    budgets_before: list[JSON]
    budgets_after: list[JSON]
    note: str = ""
    differences: tuple[Difference, ...] = ()
    surging_deployments: tuple[str, ...] = ()
    """The Deployments that surge because of this adoption."""
    passed_pdbs: tuple[str, ...] = ()
    """The PDBs that allow no eviction, and that those surges pass."""
    skewed_deployments: tuple[str, ...] = ()
    """The surging Deployments whose topology spreads count the old pod."""


async def select_pools(api: Api, action: Action, pool_names: Sequence[str]) -> list[JSON]:
    """Return the named pools, or all if none is named. Raises Failure if one cannot be changed."""
    pools = await _list_pools(api)
    require_pools(pools, pool_names)
    selected = [pools[name] for name in dict.fromkeys(pool_names or sorted(pools))]
    for pool in selected:
        _plan_change(action, pool, is_named=bool(pool_names))
    return selected


def require_pools(pools: Mapping[str, object], pool_names: Sequence[str]) -> None:
    """Raise Failure if one of the names is not that of a pool."""
    if missing := [name for name in pool_names if name not in pools]:
        existing = f"these NodePools: {join_limited(sorted(pools))}" if pools else "no NodePools"
        similar = get_close_matches(missing[0], pools, n=1)
        hint = f"did you mean {similar[0]}?" if similar else f"the cluster has {existing}"
        raise Failure(f"nodepool/{missing[0]} not found; {hint}")


async def change_pools(
    api: Api,
    action: Action,
    pools: Sequence[JSON],
    differences: Mapping[str, tuple[Difference, ...]],
    options: ChangeOptions,
) -> AsyncIterator[PoolChange]:
    """Change the pools, and yield each change once it is made. Raises Failure.

    If a pool that is yet to be adopted has an unsafe difference, every change is refused.
    """
    send, force, surge = options
    changes = [_plan_change(action, pool, is_named=False, surge=surge) for pool in pools]
    found = {c.name: (*c.differences, *differences.get(c.name, ())) for c in changes}
    unsafe = [
        change.name
        for change in changes
        if change.patch and not force and any(d.unsafe for d in found[change.name])
    ]
    for pool, change in zip(pools, changes, strict=True):
        made = change
        if change.patch is not None and unsafe:
            made = replace(made, result="refused", patch=None, budgets_after=made.budgets_before)
        elif change.patch is not None and send != "no":
            made = await _patch(api, action, pool, dry_run=send == "dry-run", surge=surge)
        if action == "release":
            risk = handover.describe_release_risk(pool)
            taints = await _remove_soft_taints(api, made.name, dry_run=send != "yes")
            ownership = await disown_budgets(api, made.name) if send == "yes" else ""
            notes = (made.note, risk, ownership, taints, await _describe_leftovers(api, made.name))
            made = replace(made, note="; ".join(filter(None, notes)))
        yield replace(made, differences=found[made.name])
    if unsafe:
        raise Failure(
            f"no pool is adopted, because that is unsafe for {format_names(unsafe)}",
            ["Apply the remedies, or accept the differences with --force."],
        )


def require_released(pools: Sequence[JSON]) -> None:
    """Raise Failure if a release had to leave out one of these pools. Call it after the others."""
    if kept := [pool["metadata"]["name"] for pool in pools if handover.lacks_annotation(pool)]:
        raise Failure(
            f"a budget of 0 still stops Karpenter in {format_names(kept)}",
            ["Apply the fix, and then run this command again."],
        )


async def disown_budgets(api: Api, pool_name: str) -> str:
    """Remove unmoor from a released pool's field managers. Return a warning if that fails.

    The budgets are an atomic list, so a server-side apply that changes them conflicts with their
    last writer. This needs a patch of its own, because the release writes them too.
    """
    ref = NODE_POOLS.ref(pool_name)
    problem = ""
    for _ in range(MAX_ATTEMPTS):
        try:
            metadata = (await api.get(ref))["metadata"]
            entries = metadata.get("managedFields") or []
            kept = [
                entry
                for entry in entries
                if not (entry.get("manager") == FIELD_MANAGER and gitops.owns_budgets(entry))
            ]
            # Without any manager, the next apply would conflict with "before-first-apply".
            if kept and kept != entries:
                changes = {"resourceVersion": metadata["resourceVersion"], "managedFields": kept}
                await api.patch(ref, {"metadata": changes})
        except PortError as error:
            problem = str(error)
            if not (isinstance(error, ApiError) and error.code == HTTPStatus.CONFLICT):
                break
        else:
            return ""
    return (
        f"may still list unmoor as the manager of its budgets ({problem}): if a server-side "
        "apply conflicts, release the pool again"
    )


async def _remove_soft_taints(api: Api, pool_name: str, *, dry_run: bool) -> str:
    """Remove the pool's soft taints, which hide room from Karpenter. Describe the result."""
    query, problem = Query(labels=f"{names.NODE_POOL}={pool_name}"), ""
    tainted: set[str] = set()
    for _ in range(MAX_ATTEMPTS):
        nodes: Sequence[Node] = ()
        with suppress(PortError):  # A release needs no permission to read nodes.
            nodes, problem = (await api.list(NODES, query)).items, ""
        for node in (node for node in nodes if node.has_soft_taint):
            tainted.add(node.name)
            if dry_run:
                continue
            taints = taint.with_rank(node.spec.taints, taint.Rank.PREFERRED)
            body = {
                "metadata": {"resourceVersion": node.metadata.resource_version},
                "spec": {"taints": msgspec.to_builtins(taints) or None},
            }
            try:
                await api.patch(NODES.ref(node.name), body)
            except PortError as error:
                problem = f"cannot remove the soft taints of node {node.name} ({error})"
                if not (isinstance(error, ApiError) and error.code == HTTPStatus.CONFLICT):
                    break
        if not problem:
            verb = "`unmoor release` would remove" if dry_run else "removed"
            return f"{verb} the soft taints of {pluralize(len(tainted), 'node')}" if tainted else ""
    return f"{problem}: unless a running controller removes them, release the pool again"


async def _describe_leftovers(api: Api, pool_name: str) -> str:
    """Point out what an unfinished command has left in the pool, which only a controller undoes."""
    nodes: Sequence[Node] = ()
    pods: Sequence[Pod] = ()
    with suppress(PortError):  # A release needs no permission to read nodes or pods.
        nodes = (await api.list(NODES, Query(labels=f"{names.NODE_POOL}={pool_name}"))).items
        pods = (await api.list(PODS, Query(labels=names.SURGING))).items
    node_names = {node.name for node in nodes}
    staying = [node for node in nodes if not node.is_deleting]
    found = [
        f"the taint {key} is still on {format_names(tainted)}"
        for key in (names.DISRUPTED, names.MAKING_ROOM)
        if (tainted := [node.name for node in staying if node.has_taint(key)])
    ]
    found += [
        f"pod {'/'.join(pod.key)} is still released from its ReplicaSet by a surge, so no rollout "
        "or scale-down affects it"
        for pod in pods
        if pod.node_name in node_names and pod.is_released and not pod.is_deleting
    ]
    if not found:
        return ""
    return (
        f"{'; '.join(found)}. A running controller undoes that; if you have stopped it, start it "
        "again or run `unmoor uninstall`"
    )


async def list_rollout_warnings(api: Api, released: Sequence[JSON], *, dry_run: bool) -> list[str]:
    """Name the drifted nodes that are left to Karpenter. A failed or slow read gives no warning."""
    if not released:
        return []
    try:
        async with asyncio.timeout(WARNING_TIMEOUT_S):
            claims = (await api.list(NODE_CLAIMS)).items
    except PortError, TimeoutError:
        return []
    drifted = [claim for claim in claims if claim.has(CLAIM_DRIFTED) and not claim.is_deleting]
    warnings = []
    for pool in released:
        name, annotations = pool["metadata"]["name"], handover.get_annotations(pool)
        if nodes := sorted(
            c.status.node_name or c.name for c in drifted if c.node_pool_name == name
        ):
            own = [f"the pool's {text}" for key, text in _CONTROLS.items() if key in annotations]
            controls = ", ".join((*own, "unmoor's canary"))
            warnings.append(
                f"nodepool/{name} has {pluralize(len(nodes), 'drifted node')} "
                f"({format_names(nodes)}), which Karpenter {'would' if dry_run else 'will now'} "
                f"replace within the pool's budgets. It ignores {controls} and any windows of "
                "namespaces and pods. To hold the rollout, add a budget of 0 for Drifted"
            )
    return warnings


async def _list_pools(api: Api) -> dict[str, JSON]:
    try:
        page = await api.list(NODE_POOLS.raw())
    except ApiError as error:
        if error.code == HTTPStatus.NOT_FOUND:
            raise Failure(
                "the API server does not serve nodepools.karpenter.sh/v1: this command needs "
                "Karpenter 1.1 or newer; check --context"
            ) from None
        raise _to_failure("cannot list nodepools", error) from None
    return {pool["metadata"]["name"]: pool for pool in page.items}


async def _patch(api: Api, action: Action, pool: JSON, *, dry_run: bool, surge: bool) -> PoolChange:
    """Patch the pool as it was read. If it has changed since, read it and decide again."""
    name = pool["metadata"]["name"]
    ref = NODE_POOLS.ref(name)
    try:
        for _ in range(MAX_ATTEMPTS):
            change = _plan_change(action, pool, is_named=True, surge=surge)
            if change.patch is None:
                return change
            version = {"resourceVersion": pool["metadata"]["resourceVersion"]}
            body = change.patch | {"metadata": change.patch["metadata"] | version}
            try:
                await api.patch(ref, body, dry_run=dry_run)
            except ApiError as error:
                if error.code != HTTPStatus.CONFLICT:
                    raise
                pool = await api.get(ref)
            else:
                return change
    except ApiError as error:
        raise _to_failure(f"cannot patch nodepool/{name}", error) from None
    raise Failure(f"nodepool/{name} changed during each of {MAX_ATTEMPTS} attempts: try again")


def _to_failure(problem: str, error: ApiError) -> Failure:
    remedies: dict[int, str] = {
        HTTPStatus.UNAUTHORIZED: ": check the user in the kubeconfig",
        HTTPStatus.FORBIDDEN: ": you need get, list and patch on nodepools.karpenter.sh",
    }
    return Failure(f"{problem} ({error.message}){remedies.get(error.code, '')}")


def _plan_change(action: Action, pool: JSON, *, is_named: bool, surge: bool = True) -> PoolChange:
    name, before = pool["metadata"]["name"], handover.get_budgets(pool)
    own = list(handover.user_budgets(handover.get_annotations(pool), before))
    unchanged = PoolChange(
        name=name,
        result="unchanged",
        budgets_before=before,
        budgets_after=before,
        note=_describe_own_zero(action, own),
    )
    if action == "adopt" and (reason := handover.why_unsupported(pool)):
        if is_named:
            raise Failure(f"nodepool/{name} cannot be adopted: {reason}; leave it to Karpenter")
        return replace(unchanged, result="skipped", note=reason)
    if handover.lacks_annotation(pool):
        cause, remedy = handover.describe_missing_annotation(f"nodepool/{name}")
        if action == "release":
            return replace(unchanged, result="refused", note=f"{cause}: {remedy}")
        found = Difference("handover-incomplete", unsafe=True, cause=cause, remedy=remedy, nodes=())
        unchanged = replace(unchanged, note="", differences=(found,))
    patch = (
        handover.adopt_patch(pool, surge=surge)
        if action == "adopt"
        else handover.release_patch(pool)
    )
    if patch is None:
        if not surge and handover.is_marked(handover.get_annotations(pool)):
            marks = handover.list_marks(handover.get_annotations(pool))
            command = f"kubectl annotate nodepool/{name} " + " ".join(f"{mark}-" for mark in marks)
            return replace(unchanged, note=f"its Deployments surge until you run `{command}`")
        return unchanged
    if action == "release":
        return replace(unchanged, result="released", patch=patch, budgets_after=own)
    if len(before) >= handover.MAX_BUDGETS:
        raise Failure(
            f"nodepool/{name} cannot be adopted: spec.disruption.budgets has {len(before)} "
            "entries, which is the maximum; remove one to make room for unmoor's"
        )
    after = [*before, handover.ZERO_BUDGET]
    return replace(unchanged, result="adopted", patch=patch, budgets_after=after)


def _describe_own_zero(action: Action, own: Sequence[JSON]) -> str:
    """Point out a permanent budget of zero that is not unmoor's, since it blocks disruption."""
    zeros = [b for b in own if b.get("nodes") in {"0", "0%"} and not b.get("schedule")]
    if not zeros:
        return ""
    if action == "release":
        return "the pool has its own budget of 0, which stays and blocks Karpenter"
    note = "the pool has its own budget of 0, which blocks unmoor too"
    if handover.ZERO_BUDGET in zeros:
        note += "; it is identical to unmoor's, so release the pool before you remove it"
        note += ". If an earlier handover left it behind, do that now and adopt the pool again"
    return note
