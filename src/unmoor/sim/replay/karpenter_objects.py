"""Hands the objects of a snapshot to the simulated Karpenter.

A snapshot marks every node of a pool as managed by a standalone unmoor. This undoes that, and keeps
the edits of ``--set`` and what the snapshot has learned about the pools' node classes.
"""

from collections import defaultdict
from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.app.uninstall.findings import Leftovers
from unmoor.model import handover, kinds, names
from unmoor.model.core.meta import JSON
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY, CLAIM_EXPIRED
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.rollout import get_revision
from unmoor.sim.apiserver.json_patch import merge
from unmoor.sim.karpenter.node_claims import HASHED_TEMPLATE
from unmoor.sim.karpenter.translation import STORED_KEYS
from unmoor.sim.manifests.reader import ManifestList
from unmoor.snapshot.conversion.adoption import DISRUPTION_TAINTS
from unmoor.snapshot.types import ClusterSnapshot

_MODEL_HASHES = (
    HASHED_TEMPLATE,
    *(STORED_KEYS[k] for k in (names.NODE_POOL_HASH, names.NODE_CLASS_HASH, names.STATIC_FIELDS)),
)
"""These are dropped, because the model would mistake the conversion of a template for drift."""


def check_provisioners(view: View) -> str:
    """Return why the model cannot run a cluster that has Provisioners, or "" if it has none."""
    old = [p.name for p in view.sorted(kinds.NODE_POOLS) if p.origin is Origin.PROVISIONER]
    if not old:
        return ""
    return (
        f"the input has Provisioners ({format_names(old)}), and the model of Karpenter only runs "
        "NodePools"
    )


def set_policy(view: View, objects: ManifestList, policy: str) -> None:
    """Give this policy to the pools that remove underutilized nodes, in place."""
    for ref, body in objects:
        pool = view.node_pool(ref.name) if ref.kind == kinds.NODE_POOLS.kind else None
        if pool and pool.is_consolidation_enabled:
            body.update(merge(body, {"spec": {"disruption": {"consolidationPolicy": policy}}}))


def hand_to_karpenter(view: View, objects: ManifestList) -> None:
    """Change the exported objects of ``view`` in place, so that Karpenter manages its nodes."""
    # The simulated cloud can only launch a converted template, which has another revision.
    revisions = {
        get_revision(view, pool): get_revision(view, replace(pool, written=None))
        for pool in view.sorted(kinds.NODE_POOLS)
    }
    for ref, body in objects:
        annotations = body["metadata"].get("annotations", {})
        for key in (names.MANAGED_BY, *_MODEL_HASHES):
            annotations.pop(key, None)
        if annotations.get(names.DISRUPTION) in DISRUPTION_TAINTS.values():
            del annotations[names.DISRUPTION]
        if ref.kind == kinds.NODE_POOLS.kind:
            body.pop("written", None)
        elif ref.kind == kinds.NODE_CLAIMS.kind:
            _restore_claim(view, body)
        elif ref.kind == kinds.DISRUPTIONS.kind:
            recorded = body.get("spec", {}).get("revisions", {})
            recorded |= {pool: revisions.get(old, old) for pool, old in recorded.items()}


def _restore_claim(view: View, body: JSON) -> None:
    """Give the claim its own ``expireAfter``, and drop the conditions that Karpenter never sets."""
    pool = view.node_pool(names.get_pool_name(body["metadata"].get("labels", {})))
    if pool is not None and pool.expire_after:
        body.setdefault("spec", {}).setdefault("expireAfter", pool.expire_after)
    conditions = body.get("status", {}).get("conditions", [])
    conditions[:] = (c for c in conditions if c["type"] not in {CLAIM_EMPTY, CLAIM_EXPIRED})


def adopt_pools(objects: ManifestList, *, surge: bool = True) -> Iterator[str]:
    """Adopt the pools in place, as ``unmoor adopt --all --force`` does, and yield notes on that."""
    adopted = []
    for ref, body in objects:
        if ref.kind != kinds.NODE_POOLS.kind:
            continue
        reason, patch = handover.why_unsupported(body), handover.adopt_patch(body, surge=surge)
        if patch and len(handover.get_budgets(body)) >= handover.MAX_BUDGETS:
            reason = "spec.disruption.budgets has no room for unmoor's entry; remove one"
        if reason:
            yield f"NodePool {ref.name} is left to Karpenter: {reason}"
        elif patch:
            # Observing comes before the adoption. With both, neither controller would act.
            patch["metadata"]["annotations"][names.OBSERVE] = None
            body.update(merge(body, patch))
            adopted.append(ref.name)
    if adopted:
        yield f"NodePools that are adopted for the replay under unmoor: {format_names(adopted)}"


def remove_unmoor(snapshot: ClusterSnapshot, objects: ManifestList) -> ManifestList:
    """Return the objects as after ``unmoor uninstall``: no handover, command or taint remains."""
    by_kind: defaultdict[str, list[JSON]] = defaultdict(list)
    for ref, body in objects:
        by_kind[ref.kind].append(body)
    for node in by_kind[kinds.NODES.kind]:
        node.setdefault("spec", {})
    leftovers = Leftovers(by_kind, keeps_finalizers=True)
    for resource in (kinds.NODE_POOLS, kinds.NODE_CLAIMS, kinds.NODES):
        for body in by_kind[resource.kind]:
            if patch := leftovers.examine(resource.kind, body, snapshot.moment.wall).patch:
                body.update(merge(body, patch))
    return [(ref, body) for ref, body in objects if ref.kind != kinds.DISRUPTIONS.kind]
