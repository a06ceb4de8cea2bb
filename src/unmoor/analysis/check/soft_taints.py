"""Checks for soft taints that no controller keeps up to date."""

from collections.abc import Iterator

from unmoor.analysis.check.adoption import NO_CONTROLLER, HandoverFacts
from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.model import names
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import NODES
from unmoor.policy.modes.permission import is_handed_over
from unmoor.policy.modes.soft_taint_choice import uses_soft_taints


def check_leftovers(cluster: CheckContext, facts: HandoverFacts) -> Iterator[Finding]:
    view = cluster.view
    by_pool: dict[str, list[str]] = {}
    for node in view.sorted(NODES):
        if node.has_soft_taint and not node.is_deleting:
            by_pool.setdefault(node.node_pool_name, []).append(node.name)
    for name, nodes in by_pool.items():
        pool = view.node_pool(name)
        if name in facts.pools and not is_handed_over(facts.pools[name]):
            cause = "the pool is not adopted"
        elif facts.has_controller is False:
            cause = NO_CONTROLLER
        elif pool is None or not uses_soft_taints(view, pool):
            cause = "soft taints are off there"
        else:
            continue
        message = f"unmoor's soft taints are still on {pluralize(len(nodes), 'node')}, but {cause}"
        command = f"release nodepool/{name}" if name in facts.pools else "uninstall"
        fix = (
            f"start the controller, or remove them with `unmoor {command}` or "
            f"`kubectl taint node NAME KEY-` for {names.LESS_PREFERRED} and {names.SOFT_TAINT}"
        )
        subject = pool.display_ref if pool else f"node/{nodes[0]}"
        yield cluster.make_finding("soft-taints-left", subject, message, fix, nodes)
