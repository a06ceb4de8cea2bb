"""The cluster, cloud and unmoor process that a scenario runs against.

The interface is the same in virtual and in real time.
"""

from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from tests.support.scenarios import objects
from tests.support.virtual_time import wait_in_any_time
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import Resource
from unmoor.runtime.ports import Api, ApiError, Clock, Cloud, DeleteOptions, Query, Unreachable
from unmoor.sim.apiserver.passive_kinds import PASSIVE_KINDS

type Restart = Callable[[], Awaitable[None]]
POLL_INTERVAL_S = 0.1


class Unmoor(Protocol):
    """The process under test."""

    async def start(self) -> None:
        """Start it."""
        ...

    async def stop(self) -> None:
        """Stop it gracefully."""
        ...

    async def kill(self) -> None:
        """Kill it between two effects."""
        ...


class ScenarioCluster:
    """A cluster that scenarios can share, each in its own namespace."""

    timeout_s = 60.0
    """The default limit of a wait. In virtual time, it also shows that unmoor acts promptly."""
    needs_service_accounts = False
    """A real API server refuses a pod until its namespace has the default ServiceAccount."""

    def __init__(
        self, api: Api, clock: Clock, cloud: Cloud, unmoor: Unmoor, restart_server: Restart
    ) -> None:
        """``restart_server`` returns once the API server responds again."""
        self.api = api
        self.clock = clock
        self.cloud = cloud
        self.unmoor = unmoor
        self.restart_server = restart_server

    async def apply(self, *manifests: tuple[Ref, JSON]) -> list[JSON]:
        """Create objects, in order."""
        return [await self.api.create(ref, body) for ref, body in manifests]

    async def find(self, ref: Ref) -> JSON | None:
        """Return an object, or None if it does not exist."""
        try:
            return await self.api.get(ref)
        except ApiError as error:
            if error.code == 404:
                return None
            raise

    async def list_objects[T](
        self, resource: Resource[T], namespace: str = "", labels: str = ""
    ) -> list[T]:
        """List objects of a kind, as a view would hold them."""
        page = await self.api.list(resource, Query(namespace=namespace, labels=labels))
        return list(map(kinds.to_core, page.items))

    async def delete(self, ref: Ref, **options: Any) -> None:
        """Delete by name, as kubectl does."""
        await self.api.delete(ref, DeleteOptions(**options))

    async def eventually[T](
        self,
        description: str,
        probe: Callable[[], Awaitable[T]],
        within_s: float | None = None,
    ) -> T:
        """Wait until ``probe`` is truthy; on timeout, fail with its last value."""

        async def probe_if_reachable() -> T | None:
            try:
                return await probe()
            except Unreachable:
                return None

        within_s = self.timeout_s if within_s is None else within_s
        return await wait_in_any_time(self.api, description, probe_if_reachable, within_s)

    async def consistently(
        self, description: str, probe: Callable[[], Awaitable[bool]], for_s: float = 3.0
    ) -> None:
        """Assert that ``probe`` stays true for a while."""
        deadline = self.clock.now().mono + for_s
        while self.clock.now().mono < deadline:
            assert await probe(), description
            await self.clock.sleep(POLL_INTERVAL_S)

    # Scenario steps.

    async def create_pool(
        self, name: str, *, annotations: dict[str, str] | None = None, **spec: Any
    ) -> str:
        """Create a namespace and a Provisioner with the same name, and return the name."""
        node_pool = objects.provisioner(name, annotations=annotations, **spec)
        await self.apply(objects.namespace(name), node_pool)

        async def has_service_account() -> bool:
            page = await self.api.list(PASSIVE_KINDS["ServiceAccount"], Query(namespace=name))
            return bool(page.items)

        if self.needs_service_accounts:
            await self.eventually(f"the default service account of {name}", has_service_account)
        return name

    async def create_nodes(self, pool: str, *node_claims: str, **node_claim: Any) -> list[str]:
        """Apply Machines and wait until each has an initialised node; return the nodes' names."""
        for name in node_claims:
            await self.apply(objects.machine(name, node_pool=pool, pool=pool, **node_claim))
        return [await self.wait_for_node(name) for name in node_claims]

    async def wait_for_node(self, machine: str) -> str:
        """Wait until a Machine is initialized, and return its node's name."""

        async def initialized() -> str:
            current = await self.node_claim(machine)
            if current is None or not current.is_initialized:
                return ""
            return current.status.node_name

        return await self.eventually(f"machine {machine} is initialized", initialized)

    async def node_claim(self, name: str) -> NodeClaim | None:
        """One machine."""
        matches = [
            node_claim
            for node_claim in await self.list_objects(kinds.MACHINES)
            if node_claim.name == name
        ]
        return matches[0] if matches else None

    async def node(self, name: str) -> Node | None:
        """One node."""
        page = await self.api.list(kinds.NODES, Query(fields=f"metadata.name={name}"))
        return page.items[0] if page.items else None

    async def pods(self, namespace: str, app: str = "") -> list[Pod]:
        """The pods of a scenario, or of one application in it."""
        return await self.list_objects(kinds.PODS, namespace, f"app={app}" if app else "")

    async def wait_for_pods(self, namespace: str, app: str, count: int) -> list[Pod]:
        """Wait until an app has exactly this many ready, non-terminating pods."""

        async def ready_pods() -> list[Pod]:
            pods = [
                pod
                for pod in await self.pods(namespace, app)
                if pod.is_ready and not pod.is_deleting
            ]
            return pods if len(pods) == count else []

        return await self.eventually(f"{count} ready pods of {namespace}/{app}", ready_pods)

    async def deploy_across_nodes(self, pool: str, replicas: int, nodes: int) -> list[Pod]:
        """Deploy ``web``, and return its pods once they run on this many nodes.

        kube-scheduler may not have seen a new node yet, so the pods are recreated until it has.
        """
        await self.apply(objects.deployment("web", namespace=pool, replicas=replicas))

        async def spread_pods() -> list[Pod]:
            pods = await self.wait_for_pods(pool, "web", replicas)
            if len({pod.node_name for pod in pods}) == nodes:
                return pods
            refs = [kinds.PODS.ref(pod.name, pool) for pod in pods]
            for ref in refs:
                await self.delete(ref)
            await self.wait_until_gone(*refs)
            return []

        return await self.eventually(f"pods of {pool}/web on {nodes} nodes", spread_pods)

    async def deploy_with_pdb(self, pool: str, replicas: int, **pdb_spec: Any) -> list[Pod]:
        """Deploy ``web`` with a PDB; return its pods once both are ready."""
        await self.apply(
            objects.deployment("web", namespace=pool, replicas=replicas),
            objects.pdb("web", namespace=pool, app="web", **pdb_spec),
        )
        pods = await self.wait_for_pods(pool, "web", replicas)
        await self.wait_for_pdb(pool, "web")
        return pods

    async def is_running(self, namespace: str, uid: str) -> bool:
        """Return whether the pod exists and is not terminating."""
        return any(pod.uid == uid and not pod.is_deleting for pod in await self.pods(namespace))

    async def wait_for_pdb(self, namespace: str, name: str) -> None:
        """Wait until a PDB's status counts its pods."""

        async def has_status() -> bool:
            pdb = await self.find(kinds.PDBS.ref(name, namespace))
            return bool((pdb or {}).get("status", {}).get("expectedPods"))

        await self.eventually(f"PDB {namespace}/{name} has counted its pods", has_status)

    async def wait_until_gone(self, *refs: Ref, within_s: float | None = None) -> None:
        """Wait until none of these objects exists."""
        for ref in refs:

            async def is_gone(ref: Ref = ref) -> bool:
                return await self.find(ref) is None

            await self.eventually(f"{ref} is gone", is_gone, within_s)

    async def begin_drain(self, node: str) -> None:
        """Delete a node and wait until its drain has begun."""
        await self.delete(kinds.NODES.ref(node))
        await self.eventually(f"the drain of {node} has begun", lambda: self.is_draining(node))

    async def is_draining(self, node: str) -> bool:
        """Return whether the node is terminating, cordoned and excluded from load balancers."""
        current = await self.node(node)
        if current is None:
            return False
        label = current.metadata.labels.get(names.EXCLUDE_FROM_LOAD_BALANCERS)
        return current.is_deleting and current.is_cordoned and label == "karpenter"

    async def instances(self, *node_claims: str) -> list[str]:
        """Return the provider IDs of these Machines' live instances."""
        instances = await self.cloud.list(objects.CLUSTER)
        return [
            instance.provider_id
            for instance in instances
            if instance.node_claim in node_claims and not instance.state.is_terminating
        ]

    async def has_no_instance(self, *node_claims: str) -> bool:
        """Return whether none of these Machines has a live instance."""
        return not await self.instances(*node_claims)

    async def wait_for_events(self, reason: str, object_name: str) -> list[str]:
        """Wait for such an event, since events are sent from a queue after the step's writes."""
        return await self.eventually(
            f"an event {reason} on {object_name}", lambda: self.events(reason, object_name)
        )

    async def events(self, reason: str, object_name: str) -> list[str]:
        """Return the messages of an object's events with this reason."""
        events = await self.list_objects(kinds.EVENTS)
        return [
            event.message
            for event in events
            if event.reason == reason and event.involved_object.name == object_name
        ]
