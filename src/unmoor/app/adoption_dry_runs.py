"""Sends a taint and a NodeClaim as server-side dry runs, to find policies that deny them.

The requests have the user's identity, not the controller's. A missing permission therefore says
nothing about the controller, and only a denial by admission counts as a difference.
"""

import re
from collections.abc import Awaitable

import msgspec

from unmoor.analysis.check.adoption import MAX_PROBLEM_CHARS, Difference, make_difference
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_CLAIMS, NODES
from unmoor.model.validation import truncate_text
from unmoor.runtime.ports import Api, PortError
from unmoor.steps import effects

NAME = "unmoor-dry-run"
_DENIAL = re.compile(r"denied (the )?request")
"""The API server's wording for both admission webhooks and admission policies."""
_REMEDY = (
    "exempt unmoor's service account from that policy, and then use --force, because the dry run "
    "has your identity; otherwise leave the pool to Karpenter"
)


class WriteCheck:
    """Collects in ``unchecked`` one message for each kind of write that could not be tried."""

    def __init__(self, api: Api, nodes: list[Node]) -> None:
        self._api = api
        self._nodes = [node for node in nodes if node.node_pool_name and not node.is_deleting]
        self.unchecked: dict[str, str] = {}

    async def find_denials(self, pool: NodePool, manifest: JSON) -> list[Difference]:
        """If the pool has no node, one of another pool is tried."""
        denials = []
        if node := max(self._nodes, key=lambda n: n.node_pool_name == pool.name, default=None):
            request = self._api.patch(NODES.ref(node.name), _build_patch(node), dry_run=True)
            denials += await self._send("taints", f"a taint on node {node.name}", request)
        claim = _build_claim(pool, manifest)
        request = self._api.create(NODE_CLAIMS.ref(NAME), claim, dry_run=True)
        return denials + await self._send("NodeClaims", "a new NodeClaim", request)

    async def _send(self, kind: str, subject: str, request: Awaitable[JSON]) -> list[Difference]:
        try:
            await request
        except PortError as error:
            problem = truncate_text(" ".join(str(error).split()), MAX_PROBLEM_CHARS)
            if _DENIAL.search(str(error)):
                cause = f"the cluster denies a dry run of {subject} ({problem})"
                return [make_difference("adopt-write-denied", cause, _REMEDY)]
            message = f"could not check whether the cluster admits unmoor's {kind}: {problem}"
            self.unchecked.setdefault(kind, message)
        return []


def _build_patch(node: Node) -> JSON:
    """Return everything that a command and its drain put on a node."""
    taints = taint.merge(node.spec.taints, (taint.DISRUPTED, taint.DRAIN_SIGNAL))
    metadata = {
        "annotations": {names.DISRUPTION: NAME},
        "labels": {names.EXCLUDE_FROM_LOAD_BALANCERS: names.DRAIN_SIGNAL_VALUE},
    }
    return {"metadata": metadata, "spec": {"taints": msgspec.to_builtins(taints)}}


def _build_claim(pool: NodePool, manifest: JSON) -> JSON:
    metadata = {
        "name": NAME,
        "labels": pool.node_labels,
        "annotations": pool.spec.template.metadata.annotations,
        "ownerReferences": [msgspec.to_builtins(effects.owner_reference(pool))],
    }
    kind = {"apiVersion": NODE_CLAIMS.api_version, "kind": NODE_CLAIMS.kind}
    return {**kind, "metadata": metadata, "spec": manifest["spec"]["template"]["spec"]}
