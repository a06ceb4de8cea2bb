"""Decides whether a surge leaves a topology spread less even than an eviction would.

kube-scheduler counts the released pod, and Kubernetes does not repair the skew once that pod has
gone. With one replica in each zone, the successor may therefore land in any zone, whereas after an
eviction it returns to the empty one. ``second_surge`` moves a successor that adds to the skew.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from unmoor.drain.surges import surge, surge_refusals
from unmoor.engine.pods.affinity_terms import PodSelector, build_spread_selector
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import TopologySpreadConstraint
from unmoor.model.karpenter.node_pool import node_requirements
from unmoor.model.kinds import NODES, PODS
from unmoor.model.memo import memoize
from unmoor.model.requirement import RequirementError
from unmoor.model.state.snapshot import View


class Target(NamedTuple):
    """The domain of a spread in which a successor belongs."""

    key: str
    domain: str

    def __str__(self) -> str:
        return f"{self.key}={self.domain}"


class Misplaced(NamedTuple):
    """A successor that skews a spread, and the domain that it leaves without a pod."""

    pod: Pod
    target: Target


class _Domains(NamedTuple):
    """Where the pods are that a spread selects.

    Released pods are left out, and a pod that has a target counts as being there.
    """

    staying: Counter[str]
    leaving: Counter[str]
    """The pods on nodes that are cordoned or tainted for a drain."""
    unbound: int
    newest: dict[str, dict[str, Pod]]
    """By the UID of a controller, and by domain: its newest pod that stays there."""

    def count_possible(self, domain: str) -> int:
        """A pod that is yet to be placed, or that leaves the domain later, may still end there."""
        return self.staying[domain] + self.leaving[domain] + self.unbound


def get_target(pod: Pod) -> Target:
    mark = pod.metadata.annotations[names.SURGE_TARGET] if pod.has_surge_target else ""
    key, _, domain = mark.partition(",")[0].partition("=")
    return Target(key, domain)


def list_spreads_counting_released(pod: Pod) -> Iterator[TopologySpreadConstraint]:
    """Yield the pod's spreads that count it while it is released.

    A spread over hostnames is left out, since the released pod's own node goes anyway.
    """
    for spread in pod.spec.topology_spread_constraints:
        is_per_revision = names.POD_TEMPLATE_HASH in spread.match_label_keys
        if spread.topology_key == names.HOSTNAME or is_per_revision:
            continue
        labels = surge_refusals.get_released_labels(pod)
        if build_spread_selector(pod, spread).selects(pod.namespace, labels):
            yield spread


def find_misplaced(view: View, released: Pod) -> Misplaced | None:
    """Return the successor if it is bound where it makes one of the pod's spreads less even."""
    if (node := view.node(released.node_name)) is None:
        return None
    spreads = list_spreads_counting_released(released)
    return next(filter(None, (_find_in(view, released, node, s) for s in spreads)), None)


def _find_in(
    view: View, released: Pod, node: Node, spread: TopologySpreadConstraint
) -> Misplaced | None:
    """A move is harmless unless its new domain ends with two pods more than its old one.

    From zones with 2 and 1 pods, it may lead to 1 and 2. From 1 and 1, it must not lead to 0 and 2.
    """
    key = spread.topology_key
    if (own := node.metadata.labels.get(key)) is None or view.is_in_shifted_zone(node.name):
        return None
    since = surge.get_since(released).replace(microsecond=0)
    owner_uid = surge.get_replica_set_uid(view, released)
    new_pods = (pod for pod in view.pods_owned_by(owner_uid) if pod.created_at >= since)
    if all(_get_domain(view, pod, key) in {own, None} for pod in new_pods):
        return None  # The count visits every pod of the cluster.
    domains = _count_domains(view, build_spread_selector(released, spread), key)
    left = domains.count_possible(own)
    newest = domains.newest.get(owner_uid, {})
    crowded = (pod for domain, pod in newest.items() if domains.staying[domain] > left + 1)
    if (successor := next((pod for pod in crowded if pod.created_at >= since), None)) is None:
        return None
    has_node = _has_schedulable_node(view, key, own)
    if spread.is_hard:
        is_worth_moving = has_node or _may_launch_in(view, node, key, own)
    else:
        # A preference launches no node, and is worth a move only if one domain would have all.
        is_worth_moving = has_node and not left and len(domains.staying) == 1
    return Misplaced(successor, Target(key, own)) if is_worth_moving else None


def is_still_misplaced(view: View, pod: Pod) -> bool:
    """Return whether the pod's domain has two pods more than its target, unless the pod moves."""
    key, target = get_target(pod)
    own = _get_domain(view, pod, key)
    spreads = (s for s in list_spreads_counting_released(pod) if s.topology_key == key)
    counts = (_count_domains(view, build_spread_selector(pod, s), key) for s in spreads)
    # A marked pod is counted in its target, and not in the domain in which it runs.
    return own is not None and any(c.staying[own] >= c.count_possible(target) for c in counts)


def is_in_target(view: View, other: Pod, target: Target) -> bool:
    return _get_domain(view, other, target.key) == target.domain


def _get_domain(view: View, pod: Pod, key: str) -> str | None:
    node = view.node(pod.node_name)
    return node.metadata.labels.get(key) if node else None


@memoize(PODS, NODES, key=lambda selector, key: (selector.content, key))
def _count_domains(view: View, selector: PodSelector, key: str) -> _Domains:
    staying, leaving, unbound = Counter[str](), Counter[str](), 0
    newest = defaultdict[str, dict[str, Pod]](dict)
    for pod in filter(selector.matches_pod, view.all(PODS).values()):
        if pod.is_released or pod.is_deleting or pod.is_terminal:
            continue
        unbound += not pod.node_name
        node = view.node(pod.node_name)
        if node is None or (domain := node.metadata.labels.get(key)) is None:
            continue
        if node.is_cordoned_or_tainted:
            leaving[domain] += 1
        elif (target := get_target(pod)).key == key:
            staying[target.domain] += 1
        else:
            staying[domain] += 1
            own = newest[(pod.metadata.controller or pod).uid]
            own[domain] = max(pod, own.get(domain, pod), key=lambda p: (p.created_at, p.name))
    return _Domains(staying, leaving, unbound, newest)


def _has_schedulable_node(view: View, key: str, domain: str) -> bool:
    nodes = (node for node in view.present_nodes() if node.metadata.labels.get(key) == domain)
    return any(node.is_ready and not node.is_cordoned_or_tainted for node in nodes)


def _may_launch_in(view: View, node: Node, key: str, domain: str) -> bool:
    """If the node's pool has given up the domain, no pod could return to it."""
    if (pool := view.node_pool(node.node_pool_name)) is None:
        return bool(node.node_pool_name)  # ``unmoor drain`` does not read pools.
    try:
        return node_requirements(pool).get(key).allows(domain)
    except RequirementError:
        return False
