"""A generated cluster on which commands are applied in memory, exactly as planned.

Replacements launch as the cheapest offering that the plan allows.
"""

from collections import Counter
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec

from tests.support import builders
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.nodes import available_offerings
from unmoor.kube.interning import ObjectInterner
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.config.settings import Settings
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.types import Command
from unmoor.runtime.cache.store import Store
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.sim.clusters.v1 import translate_cluster

RESOURCES_BY_KIND = {
    resource.kind: resource
    for resource in vars(kinds).values()
    if isinstance(resource, kinds.Resource)
}
MOMENT = Moment(datetime(2026, 2, 1, tzinfo=UTC), 1e6)


def get_node_price(types: Mapping[str, InstanceType], node: Node) -> float | None:
    """Return the price of the node's offering, or None if it is unknown."""
    labels = node.metadata.labels
    instance_type = types.get(labels.get(names.INSTANCE_TYPE, ""))
    key = (labels.get(names.ZONE), labels.get(names.CAPACITY_TYPE))
    offerings = instance_type.offerings if instance_type is not None else ()
    prices = (
        offering.price_usd_per_h
        for offering in offerings
        if (offering.zone, offering.capacity_type) == key
    )
    return next(prices, None)


class ProjectedCluster:
    """A generated cluster and the commands applied to it."""

    def __init__(
        self,
        mix: ClusterProfile,
        settings: Settings = Settings(),
        api: KarpenterApi = KarpenterApi.V1,
    ) -> None:
        """Generate the cluster, with equal fields shared as after a list."""
        identity = OperatorIdentity(cluster=mix.cluster, scheme=builders.SCHEME, api=api)
        self.types = {instance_type.name: instance_type for instance_type in ec2_types()}
        self.store = Store(settings, identity)
        observation: Observation[Any] = Observation(MOMENT, tuple(self.types.values()))
        self.store.record(QueryKind.INSTANCE_TYPES, builders.SCHEME, observation)
        self.moves: Counter[tuple[str, str]] = Counter()
        self._simulator = SimulationCache()
        self.last_search = None
        self._launched = 0
        self.moment = MOMENT
        sharing = {kind.type: ObjectInterner(kind.type) for kind in RESOURCES_BY_KIND.values()}
        objects = generator.generate(mix, self.types.values())
        if api is KarpenterApi.V1:
            objects = translate_cluster(objects, mix.cluster)
        for ref, body in objects:
            kind = RESOURCES_BY_KIND.get(ref.kind)
            if kind is not None:
                body["metadata"]["resourceVersion"] = "1"
                obj = msgspec.convert(body, kind.type, strict=False)
                sharing[kind.type].intern(obj)
                self.store.put(kind, obj)

    def new_context(self) -> DisruptionContext:
        """Return a disruption context for the current state."""
        return DisruptionContext(self.store.freeze(), self.moment, self._simulator)

    def clear_caches(self) -> None:
        """Make the next pass start without caches."""
        self._simulator = SimulationCache()
        self.last_search = None

    def price_usd_per_h(self) -> float:
        """Return the total price of the nodes with a known price."""
        return sum(self.get_price(node) or 0.0 for node in self.store.sorted(kinds.NODES))

    def get_price(self, node: Node) -> float | None:
        """Return the price of the node's offering."""
        return get_node_price(self.types, node)

    def execute(self, command: Command) -> int:
        """Apply a command to a cluster of Provisioners, and return the number of pods moved."""
        hosts = {node_claim.name: self._launch(node_claim) for node_claim in command.replacements}
        before = sum(self.moves.values())
        for partial in command.partial_drains:
            for pod in self.store.pods_on(partial.node.name):
                if (target := command.plan.placements.get(pod.key)) is not None:
                    self._move(pod, hosts.get(target, target))
        for ref in command.nodes:
            for pod in self.store.pods_on(ref.name):
                target = command.plan.placements.get(pod.key)
                if target is None:
                    self.store.forget("Pod", pod.key, pod.uid)
                else:
                    self._move(pod, hosts.get(target, target))
            self.store.forget("Node", ("", ref.name), ref.uid)
            self.store.forget("Machine", ("", ref.node_claim), ref.node_claim_uid)
        return sum(self.moves.values()) - before

    def _move(self, pod: Pod, node: str) -> None:
        version = str(int(pod.metadata.resource_version) + 1)
        self.moves[pod.key] += 1
        self.store.put(
            kinds.PODS,
            msgspec.structs.replace(
                pod,
                spec=msgspec.structs.replace(pod.spec, node_name=node),
                metadata=msgspec.structs.replace(pod.metadata, resource_version=version),
            ),
        )

    def _launch(self, machine: NewNodeClaim) -> str:
        self._launched += 1
        name = f"come-{self._launched}"
        node_pool = self.store.node_pool(machine.node_pool)
        assert node_pool is not None
        labels = {**_build_labels(self.types, machine), names.HOSTNAME: name}
        allocatable = self.types[labels[names.INSTANCE_TYPE]].allocatable
        quantities: dict[str, str | int | float] = {
            resource: f"{amount}m" if resource == "cpu" else str(amount)
            for resource, amount in allocatable.items()
        }
        provider_id = f"{builders.SCHEME}:///{name}"
        self.store.put(
            kinds.NODES,
            builders.node(
                name,
                provider_id=provider_id,
                labels=labels,
                allocatable=quantities,
                capacity=quantities,
                taints=tuple(node_pool.spec.template.spec.taints),
            ),
        )
        node_node_claim = builders.machine(
            f"m-{name}",
            node_name=name,
            provider_id=provider_id,
            labels=labels,
            annotations={names.MANAGED_BY: self.store.identity.cluster},
        )
        self.store.put(kinds.MACHINES, node_node_claim)
        return name


def _build_labels(types: dict[str, InstanceType], machine: NewNodeClaim) -> dict[str, str]:
    """Return the node labels of the cheapest offering."""
    offered = [
        (option.price_usd_per_h, name, option)
        for name in machine.instance_types
        for option in available_offerings(types[name], machine.requirements)
        if option.price_usd_per_h
    ]
    _, name, offering = min(offered, key=lambda entry: (entry[0], entry[1], entry[2].zone))
    required = {
        req.key: min(req.values)
        for req in machine.requirements
        if req.values and not req.is_complement
    }
    return {
        **types[name].labels,
        **required,
        names.ZONE: offering.zone,
        names.CAPACITY_TYPE: offering.capacity_type,
        names.INSTANCE_TYPE: name,
        names.PROVISIONER_NAME: machine.node_pool,
        names.INITIALIZED: names.TRUE,
        names.REGISTERED: names.TRUE,
    }
