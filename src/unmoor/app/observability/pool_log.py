"""Logs what the controller sees in each pool: its nodes at startup, and why nodes are kept.

Verdicts for single nodes are logged at debug level, so without these lines a controller that finds
nothing to do would be silent.
"""

from collections import Counter

import structlog

from unmoor.analysis.kept_nodes import group_kept_nodes
from unmoor.app.observability.log_messages import DISRUPTION_RECONCILER
from unmoor.app.observability.logging import Deduplicator
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS, NODES, PODS
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.policy.modes import preconditions
from unmoor.runtime.trace import StepRecord

REPEAT_INTERVAL_S = 3600.0
"""Each reason is logged at most this often for a pool, however its nodes change."""

log = structlog.get_logger()


def log_pools(view: View) -> None:
    """Log the size of the cluster, and what this process does with each pool."""
    nodes, pools = view.all(NODES), view.sorted(NODE_POOLS)
    log.info("read the cluster", nodes=len(nodes), pods=len(view.all(PODS)), pools=len(pools))
    sizes = Counter(node.node_pool_name for node in nodes.values())
    for pool in pools:
        detail = f"it has {pluralize(sizes[pool.name], 'node')}; {_describe_role(view, pool)}"
        log.info("found pool", pool=pool.name, detail=detail)


def _describe_role(view: View, pool: NodePool) -> str:
    if problem := preconditions.check_disruption(view, pool):
        return problem
    if view.identity.is_observing or pause.has_observe_annotation(pool):
        return "unmoor only observes it (see unmoor history)"
    return "unmoor disrupts it"


class PoolLog:
    """Logs, after a search for nodes to disrupt, each new reason why a pool's nodes are kept."""

    def __init__(self) -> None:
        self.view: View | None = None
        self._logged = Deduplicator()

    def __call__(self, record: StepRecord) -> None:
        if record.reconciler != DISRUPTION_RECONCILER or self.view is None:
            return
        for pool, groups in group_kept_nodes(self.view, record.step.verdicts).items():
            for group in groups:
                if self._logged.filter_new(
                    (pool, group.reason),
                    ("",),
                    now_s=record.moment.mono,
                    repeat_s=REPEAT_INTERVAL_S,
                ):
                    log.info(
                        "keeping nodes",
                        pool=pool,
                        nodes=group.nodes,
                        reason=group.reason,
                        example=group.example,
                    )
