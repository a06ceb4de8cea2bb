"""Node and pod gauges, computed at scrape time.

Nothing is kept between scrapes, so the series of deleted objects disappear. Nodes beyond
``MAX_NODES`` and pods beyond ``MAX_PODS`` are summed into series without identifying labels.
"""

from collections.abc import Callable, Iterable, Iterator

from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from unmoor.app.observability.metric_definitions import (
    KARPENTER_METRICS,
    NODE_LABEL_KEYS,
    MetricDefinition,
)
from unmoor.engine.pods.requests import pod_limits, pod_usage
from unmoor.model import names, resources
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.model.quantity import QuantityError
from unmoor.model.resources import Quantities, Resources
from unmoor.model.state.snapshot import View
from unmoor.policy.cost.savings import NodePricer

STATE_METRICS = tuple(
    d for d in KARPENTER_METRICS if d.name == "pods_state" or "node_name" in d.labels
)
"""The metrics that this collector produces."""
MAX_NODES = 1_000
"""The most nodes that get their own series. Each has six metrics, with a series per resource."""
MAX_PODS = 10_000
"""The most pods that get their own series."""

_LabelValues = dict[str, str]


class StateMetricsCollector(Collector):
    """Collects from ``view``, which must be frozen; without a view there are no samples."""

    def __init__(
        self, namespace: str, *, max_nodes: int = MAX_NODES, max_pods: int = MAX_PODS
    ) -> None:
        """``namespace`` is the prefix of the metric names."""
        self.view: View | None = None
        self._namespace = namespace
        self._max_nodes = max_nodes
        self._max_pods = max_pods

    def describe(self) -> Iterable[Metric]:
        """Return the metric names without collecting."""
        return [self._new_family(definition) for definition in STATE_METRICS]

    def collect(self) -> Iterable[Metric]:
        families = {definition.name: self._new_family(definition) for definition in STATE_METRICS}
        if self.view is not None:
            for name, labels, value in self._samples(self.view):
                family = families[name]
                # Prometheus treats an empty label as absent.
                non_empty = {label: text for label, text in labels.items() if text}
                family.add_sample(family.name, non_empty, value)
        return families.values()

    def _samples(self, view: View) -> Iterator[tuple[str, _LabelValues, float]]:
        yield from _node_samples(view, self._max_nodes)
        yield from _pod_samples(view, self._max_pods)

    def _new_family(self, metric: MetricDefinition) -> Metric:
        return Metric(f"{self._namespace}_{metric.name}", metric.help, metric.kind.value)


def sum_node_costs(view: View) -> tuple[dict[tuple[str, str], float], int]:
    """Return USD per hour by pool and capacity type, and the number of nodes without a price."""
    costs: dict[tuple[str, str], float] = {}
    pricer, unpriced = NodePricer(view), 0
    for node in view.present_nodes():
        if (price := pricer.get_price(node)) is None:
            unpriced += 1
        else:
            key = (node.node_pool_name, node.metadata.labels.get(names.CAPACITY_TYPE, ""))
            costs[key] = costs.get(key, 0.0) + price
    return costs, unpriced


def _node_samples(view: View, limit: int) -> Iterator[tuple[str, _LabelValues, float]]:
    overflow: dict[tuple[str, str], float] = {}
    pods = view.pods_by_node()
    for index, node in enumerate(view.present_nodes()):
        labels = _node_labels(node) if index < limit else {}
        for metric, amounts in _node_resources(node, pods.get(node.name, ())).items():
            for resource, amount in amounts.items():
                value = amount / resources.MILLI_CORES if resource == resources.CPU else amount
                if labels:
                    yield metric, {"resource_type": resource, **labels}, float(value)
                else:
                    overflow[metric, resource] = overflow.get((metric, resource), 0.0) + value
    for (metric, resource), value in sorted(overflow.items()):
        yield metric, {"resource_type": resource}, value


def _node_labels(node: Node) -> _LabelValues:
    node_labels = node.metadata.labels
    well_known = {name: node_labels.get(key, "") for name, key in NODE_LABEL_KEYS.items()}
    return {"node_name": node.name, "provisioner": node.node_pool_name, **well_known}


def _node_resources(node: Node, pods: Iterable[Pod]) -> dict[str, Resources]:
    active = [pod for pod in pods if not pod.is_terminal]
    daemon_pods = [pod for pod in active if pod.is_daemon]
    others = [pod for pod in active if not pod.is_daemon]
    allocatable = _parse_quantities(node.status.allocatable)
    overhead = resources.subtract(_parse_quantities(node.status.capacity), allocatable)
    return {
        "nodes_allocatable": allocatable,
        "nodes_total_pod_requests": _sum_resources(others, pod_usage),
        "nodes_total_pod_limits": _sum_resources(others, pod_limits),
        "nodes_total_daemon_requests": _sum_resources(daemon_pods, pod_usage),
        "nodes_total_daemon_limits": _sum_resources(daemon_pods, pod_limits),
        "nodes_system_overhead": overhead,
    }


def _parse_quantities(quantities: Quantities) -> Resources:
    """Parse the quantities, skipping malformed ones, which the controllers report."""
    amounts = {}
    for name, value in quantities.items():
        try:
            amounts[name] = resources.parse_amount(name, value)
        except QuantityError:
            continue
    return amounts


def _sum_resources(pods: Iterable[Pod], get_resources: Callable[[Pod], Resources]) -> Resources:
    return resources.total(_valid_resources(pods, get_resources))


def _valid_resources(
    pods: Iterable[Pod], get_resources: Callable[[Pod], Resources]
) -> Iterator[Resources]:
    for pod in pods:
        try:
            yield get_resources(pod)
        except QuantityError:
            continue


def _pod_samples(view: View, limit: int) -> Iterator[tuple[str, _LabelValues, float]]:
    overflow: dict[str, float] = {}
    for index, pod in enumerate(view.sorted(PODS)):
        phase = pod.status.phase
        if index < limit:
            yield "pods_state", {**_pod_labels(view, pod), "phase": phase}, 1.0
        else:
            overflow[phase] = overflow.get(phase, 0.0) + 1.0
    for phase, count in sorted(overflow.items()):
        yield "pods_state", {"phase": phase}, count


def _pod_labels(view: View, pod: Pod) -> _LabelValues:
    node = view.node(pod.node_name)
    node_labels = node.metadata.labels if node is not None else {}
    owner = pod.metadata.controller
    return {
        "name": pod.name,
        "namespace": pod.namespace,
        "owner": "" if owner is None else f"{owner.kind}/{owner.name}",
        "node": pod.node_name,
        "provisioner": names.get_pool_name(node_labels),
        "zone": node_labels.get(names.ZONE, ""),
        "arch": node_labels.get(names.ARCH, ""),
        "capacity_type": node_labels.get(names.CAPACITY_TYPE, ""),
        "instance_type": node_labels.get(names.INSTANCE_TYPE, ""),
    }
