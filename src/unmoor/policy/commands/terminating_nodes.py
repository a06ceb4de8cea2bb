"""Delays a drain whose pods could be scheduled onto a node whose instance is terminating.

Such a Node stays for a minute or two, and kube-scheduler prefers it because it is empty. A pod that
tolerates its taints would be bound there, and would not run until the Node has been removed.
"""

from collections.abc import Iterable

from unmoor.drain.pods import tolerates_cordon
from unmoor.model.core import taint
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_INSTANCE_TERMINATING
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View

MAX_WAIT_S = 3 * MINUTE
"""No command waits longer than this, and none waits for a termination that is older."""


def describe_wait(view: View, pods: Iterable[Pod], moment: Moment) -> str:
    """Return why these pods should not be evicted yet, or ""."""
    nodes = [
        node
        for claim in view.gone_node_claims()
        if moment.is_recent(claim.since(CLAIM_INSTANCE_TERMINATING), MAX_WAIT_S)
        for node in view.nodes_by_provider_id(claim.provider_id)
    ]
    for pod in filter(tolerates_cordon, pods):
        for node in nodes:
            if taint.tolerates_all(pod.spec.tolerations, node.spec.taints):
                return (
                    f"waiting for node {node.name} to terminate, because pod {'/'.join(pod.key)} "
                    "tolerates its taints and could be scheduled there"
                )
    return ""
