"""Simulated user actions: deleting, cordoning, scaling and editing, sensibly or not.

Each action sends the requests that kubectl would, and does nothing if it has no target. Users never
touch fields that only unmoor writes. When fault injection ends, they remove the obstacles that
unmoor cannot: PDBs and their own finalizers.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from random import Random
from typing import Any

from tests.invariants.ground_truth import (
    InvariantTolerances,
    controller_ref,
    get_annotations,
    is_deleting,
    kind_of,
)
from tests.invariants.judge.workloads import get_kept_majority, tolerates_cordon
from tests.swarm import versions
from tests.swarm.scenario import (
    APPS_NAMESPACE,
    INVALID_SETTINGS,
    VALID_SETTINGS,
    SwarmScenario,
    draw_bare_pod,
)
from unmoor.model import handover, kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import Resource
from unmoor.runtime.ports import Api, ApiError, Clock, DeleteOptions
from unmoor.sim import fixtures
from unmoor.sim.fixtures import Manifest

DEADLINES_S = {"3m": 180.0, "8m": 480.0, "10m": 600.0}
"""The valid drain deadlines, in seconds."""


class UserClient:
    """A simulated user's kubectl, which remembers the user's cordons. API errors are raised."""

    def __init__(
        self, api: Api, clock: Clock, scenario: SwarmScenario, tolerances: InvariantTolerances
    ) -> None:
        """``tolerances`` tells the invariant checks what to allow. It is updated when the user sets
        ``unmoor.drainDeadline`` or lowers ``unmoor.returningPodsThreshold``.
        """
        self.api = api
        self.clock = clock
        self.scenario = scenario
        self.rng = Random(f"people/{scenario.seed}")
        self.tolerances = tolerances
        self.node_pools = {ref.name: (ref, body) for ref, body in scenario.node_pools}
        """The original Provisioner manifests, for recreating a deleted pool."""
        self.cordons: set[str] = set()
        """UIDs of the nodes that the user has cordoned and not uncordoned."""
        self.settings_to_restore: JSON = {}
        """The earlier values of the settings that the user has made invalid."""
        self._name_count = 0
        self.grace_periods = versions.draw_grace_periods(scenario.seed, self.node_pools)
        self.allow_deadline(scenario.settings.get("unmoor.drainDeadline"))

    def next_name(self, prefix: str) -> str:
        self._name_count += 1
        return f"{prefix}{self._name_count - 1}"

    def allow_deadline(self, value: str | None) -> None:
        """Let the invariants accept forced drains after this deadline."""
        deadline_s = DEADLINES_S.get(value or "")
        if deadline_s is not None:
            current = self.tolerances.deadline_s
            self.tolerances.deadline_s = deadline_s if current is None else min(current, deadline_s)

    def node_pools_with(self, field: str) -> list[str]:
        """Return the names of the pools whose Provisioner manifest sets a spec field."""
        return sorted(name for name, (_, body) in self.node_pools.items() if field in body["spec"])

    @property
    def is_v1(self) -> bool:
        return self.scenario.karpenter_api is KarpenterApi.V1

    def served(self, resource: Resource[Any]) -> Resource[Any]:
        is_known = resource.kind in kinds.KINDS
        return kinds.served_as(resource.kind, self.scenario.karpenter_api) if is_known else resource

    def translate(self, manifest: Manifest) -> Manifest:
        ref, body = manifest
        if ref.kind == kinds.PROVISIONERS.kind and (marks := self.scenario.surge_marks):
            meta = body["metadata"] | {"annotations": get_annotations(body) | marks}
            manifest = ref, body | {"metadata": meta}
        return versions.translate(manifest, self.grace_periods) if self.is_v1 else manifest

    # Reads.

    async def all(self, resource: Resource[Any]) -> list[JSON]:
        return list((await self.api.list(self.served(resource).raw())).items)

    async def managed_node_claims(self) -> list[JSON]:
        node_claims = await self.all(kinds.MACHINES)
        owner = self.scenario.claim_owner
        return [m for m in node_claims if get_annotations(m).get(names.MANAGED_BY, "") == owner]

    async def nodes_with_node_claim(self) -> list[JSON]:
        """Return the nodes that a NodeClaim owns."""
        return [node for node in await self.all(kinds.NODES) if node_claim_name(node)]

    # Writes.

    async def apply(self, *objects: Manifest) -> None:
        """Create objects, leaving existing ones unchanged."""
        for ref, body in map(self.translate, objects):
            if self.scenario.is_beside:
                await self._adapt_to_karpenter(body)
            try:
                await self.api.create(ref, body)
            except ApiError as error:
                if error.reason != "AlreadyExists":
                    raise

    async def forget_lost_zones(self) -> None:
        """Follow unmoor's remedy for a zone that is back, but has no node to show it."""
        removal = {"metadata": {"annotations": {names.ZONE_OUTAGES: None}}}
        for node in await self.all(kinds.NODES):
            if names.ZONE_OUTAGES in get_annotations(node):
                with suppress(ApiError):  # The node may have gone.
                    await self.patch(node, removal)

    async def _adapt_to_karpenter(self, body: JSON) -> None:
        """Let a NodeClaim drift and expire with its pool, and adopt a pool that a check adds."""
        meta = body["metadata"]
        if body["kind"] == kinds.NODE_CLAIMS.kind:
            with suppress(ApiError):
                pool = await self.api.get(kinds.NODE_POOLS.ref(meta["labels"][names.NODE_POOL]))
                items = get_annotations(pool).items()
                meta["annotations"] = {k: v for k, v in items if k in names.KARPENTER_POOL_HASHES}
                body["spec"]["expireAfter"] = pool["spec"]["template"]["spec"]["expireAfter"]
        elif body["kind"] == kinds.NODE_POOLS.kind and meta["name"] not in self.node_pools:
            meta["annotations"] = get_annotations(body) | {names.ADOPTED: names.TRUE}
            body["spec"]["disruption"]["budgets"].append(handover.ZERO_BUDGET)

    async def patch(self, obj: JSON, body: JSON) -> None:
        await self.api.patch(name_ref(obj), body)

    async def patch_pool(self, name: str, spec: JSON) -> None:
        """Set these fields of a Provisioner, or the corresponding ones of a NodePool."""
        body = {"spec": versions.translate_spec(spec) if self.is_v1 else spec}
        await self.api.patch(self.served(kinds.PROVISIONERS).ref(name), body)

    async def delete(self, obj: JSON, options: DeleteOptions = DeleteOptions()) -> None:
        await self.api.delete(name_ref(obj), options)

    async def delete_random(self, candidates: list[JSON]) -> None:
        """Delete one of the candidates, if there are any."""
        if candidates:
            await self.delete(self.rng.choice(candidates))

    async def cordon(self, node: JSON) -> None:
        await self.patch(node, {"spec": {"unschedulable": True}})
        self.cordons.add(node["metadata"]["uid"])

    async def uncordon(self, node: JSON) -> None:
        await self.patch(node, {"spec": {"unschedulable": None}})
        self.cordons.discard(node["metadata"]["uid"])


def name_ref(obj: JSON) -> Ref:
    """Return a reference without a UID, as kubectl uses."""
    meta = obj["metadata"]
    return Ref(obj["kind"], meta["name"], namespace=meta.get("namespace", ""))


def node_claim_name(node: JSON) -> str:
    """Return the name of the node's NodeClaim, or ""."""
    owners = node["metadata"].get("ownerReferences") or []
    return next((str(owner["name"]) for owner in owners if kind_of(owner) == "NodeClaim"), "")


MAX_NODE_CLAIMS = 9
INTERFERENCE_POLL_S = 2.0
MAX_INTERFERENCE_POLLS = 300
"""``interfere`` polls at most this many times (ten minutes in all) for a disruption command to
select its node.
"""
EMPTY_TTL = "ttlSecondsAfterEmpty"

# Nodes and NodeClaims.


async def delete_node(user: UserClient) -> None:
    """Delete a node, preferring one with pods."""
    nodes = [node for node in await user.nodes_with_node_claim() if not is_deleting(node)]
    used = {pod["spec"].get("nodeName") for pod in await user.all(kinds.PODS)}
    busy = [node for node in nodes if node["metadata"]["name"] in used]
    await user.delete_random(busy if busy and user.rng.randrange(3) else nodes)


async def delete_node_claim(user: UserClient) -> None:
    await user.delete_random(await user.managed_node_claims())


async def delete_foreign_node(user: UserClient) -> None:
    """Delete an unmanaged node, which unmoor must leave alone."""
    await user.delete_random([n for n in await user.all(kinds.NODES) if not node_claim_name(n)])


async def create_node_claim(user: UserClient) -> None:
    """Create a NodeClaim, unless there are already ``MAX_NODE_CLAIMS``."""
    if len(await user.managed_node_claims()) < MAX_NODE_CLAIMS:
        name = user.next_name("n")
        node_pool = user.rng.choice(sorted(user.node_pools))
        await user.apply(_node_claim_manifest(user, name, node_pool))


async def create_invalid_node_claim(user: UserClient) -> None:
    """Create a NodeClaim that cannot be launched."""
    ref, body = _node_claim_manifest(user, user.next_name("bad"), "red")
    requirements: list[JSON] = body["spec"]["requirements"]
    requirements[0] = user.rng.choice(
        (
            {**requirements[0], "operator": "Near"},
            {**requirements[0], "values": ["no-such-type"]},
            {"key": "karpenter.k8s.aws/instance-cpu", "operator": "Gt", "values": ["lots"]},
        )
    )
    await user.apply((ref, body))


def _node_claim_manifest(user: UserClient, name: str, node_pool: str) -> fixtures.Manifest:
    return fixtures.machine(
        name, node_pool, cluster=user.scenario.claim_owner, types=user.scenario.types
    )


async def cordon(user: UserClient) -> None:
    nodes = [node for node in await user.all(kinds.NODES) if not node["spec"].get("unschedulable")]
    if nodes:
        used = {pod["spec"].get("nodeName") for pod in await user.all(kinds.PODS)}
        empty = [node for node in nodes if node["metadata"]["name"] not in used]
        node = user.rng.choice(empty if empty and user.rng.randrange(2) else nodes)
        await user.cordon(node)


async def uncordon(user: UserClient) -> None:
    """Uncordon any cordoned node, including one that unmoor cordoned."""
    nodes = [node for node in await user.all(kinds.NODES) if node["spec"].get("unschedulable")]
    if nodes:
        await user.uncordon(user.rng.choice(nodes))


async def protect_node(user: UserClient) -> None:
    """Toggle ``karpenter.sh/do-not-disrupt`` on a node."""
    nodes = await user.nodes_with_node_claim()
    if nodes:
        node = user.rng.choice(nodes)
        value = None if names.DO_NOT_DISRUPT in get_annotations(node) else names.TRUE
        await user.patch(node, {"metadata": {"annotations": {names.DO_NOT_DISRUPT: value}}})


async def annotate_deadline(user: UserClient) -> None:
    """Set a drain deadline on a node; the value is sometimes invalid."""
    nodes = await user.nodes_with_node_claim()
    if nodes:
        value = user.rng.choice(("240s", "900s", "later"))
        body = {"metadata": {"annotations": {names.DRAIN_DEADLINE: value}}}
        await user.patch(user.rng.choice(nodes), body)


# NodePools, settings and commands.


async def delete_node_pool(user: UserClient) -> None:
    """Delete a NodePool with background or foreground propagation, then recreate it."""
    name = user.rng.choice(sorted(user.node_pools))
    background = DeleteOptions(propagation="Background")
    foreground = DeleteOptions(propagation="Foreground")
    options = user.rng.choice((background, foreground))
    await user.api.delete(user.served(kinds.PROVISIONERS).ref(name), options)
    await user.clock.sleep(user.rng.uniform(30, 600))
    await user.apply(user.node_pools[name])


async def change_ttl(user: UserClient) -> None:
    """Change the emptiness TTL of a pool that has one."""
    with_ttl = user.node_pools_with(EMPTY_TTL)
    if with_ttl:
        name = user.rng.choice(with_ttl)
        await user.api.get(user.served(kinds.PROVISIONERS).ref(name))
        await user.patch_pool(name, {EMPTY_TTL: user.rng.randint(0, 400)})


async def edit_node_pool(user: UserClient) -> None:
    """Edit a NodePool so that its nodes drift."""
    name = user.rng.choice(sorted(user.node_pools))
    await user.api.get(user.served(kinds.PROVISIONERS).ref(name))
    edition = str(user.rng.randint(1, 3))
    await user.patch_pool(name, {"annotations": {"example.org/edition": edition}})


async def edit_settings(user: UserClient) -> None:
    """Set a setting, or reset it to its default."""
    change: dict[str, str | None] = dict(user.rng.choice(VALID_SETTINGS))
    if user.rng.randrange(3) == 0:
        change = dict.fromkeys(change)
    user.allow_deadline(change.get("unmoor.drainDeadline"))
    rounds = change.get("unmoor.returningPodsThreshold")
    if rounds:
        user.tolerances.returning_pods_threshold = min(
            user.tolerances.returning_pods_threshold, int(rounds)
        )
    await _patch_settings(user, change)


async def set_invalid_settings(user: UserClient) -> None:
    """They stop new commands, so the user corrects them before the next action."""
    change = user.rng.choice(INVALID_SETTINGS)
    config = await user.api.get(kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE))
    user.settings_to_restore = {key: config.get("data", {}).get(key) for key in change}
    await _patch_settings(user, dict(change))


async def correct_settings(user: UserClient) -> None:
    if user.settings_to_restore:
        await _patch_settings(user, user.settings_to_restore)
        user.settings_to_restore = {}


async def _patch_settings(user: UserClient, change: JSON) -> None:
    await user.api.patch(kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE), {"data": change})


async def delete_command(user: UserClient) -> None:
    await user.delete_random(await user.all(kinds.DISRUPTIONS))


async def interfere(user: UserClient) -> None:
    """Create an empty node, wait until a disruption command selects it, then disturb that command.

    The user uncordons the node, deletes the command, protects the node or binds a pod to it.
    """
    with_ttl = user.node_pools_with(EMPTY_TTL)
    if not with_ttl:
        return
    node_pool, name = user.rng.choice(with_ttl), user.next_name("e")
    await user.apply(_node_claim_manifest(user, name, node_pool))
    should_cordon = user.rng.randrange(3) > 0
    for _ in range(MAX_INTERFERENCE_POLLS):
        await user.clock.sleep(INTERFERENCE_POLL_S)
        node = next(
            (n for n in await user.nodes_with_node_claim() if node_claim_name(n) == name), None
        )
        if node is None:
            continue
        if is_deleting(node):
            return
        if names.DISRUPTION in get_annotations(node):
            await user.clock.sleep(user.rng.uniform(0.0, 3.0))
            await _interfere_with(user, node)
            return
        if should_cordon:
            await user.cordon(node)
            should_cordon = False


async def _interfere_with(user: UserClient, node: JSON) -> None:
    match user.rng.randrange(4):
        case 0:
            await user.uncordon(node)
        case 1:
            command = get_annotations(node)[names.DISRUPTION]
            await user.api.delete(kinds.DISRUPTIONS.ref(command), DeleteOptions())
        case 2:
            body = {"metadata": {"annotations": {names.DO_NOT_DISRUPT: names.TRUE}}}
            await user.patch(node, body)
        case _:
            spec = fixtures.pod_spec(nodeName=node["metadata"]["name"])
            await user.apply(fixtures.bare_pod(user.next_name("late"), APPS_NAMESPACE, spec))


# Workloads.


async def scale(user: UserClient) -> None:
    await _scale_to(user, user.rng.randint(1, 6))


async def scale_to_zero(user: UserClient) -> None:
    """Scale a workload to zero, which can leave nodes empty."""
    await _scale_to(user, 0)


async def _scale_to(user: UserClient, replicas: int) -> None:
    owners = [*await user.all(kinds.DEPLOYMENTS), *await user.all(kinds.STATEFUL_SETS)]
    if owners:
        await user.patch(user.rng.choice(owners), {"spec": {"replicas": replicas}})


async def delete_pdb(user: UserClient) -> None:
    await user.delete_random(await user.all(kinds.PDBS))


async def create_pdb(user: UserClient) -> None:
    """Create a PDB, possibly for a workload that already has one."""
    app = f"web{user.rng.randrange(3)}"
    spec = user.rng.choice(({"maxUnavailable": 1}, {"minAvailable": "50%"}))
    await user.apply(fixtures.pdb(user.next_name(f"{app}-"), APPS_NAMESPACE, app, **spec))


async def create_pod(user: UserClient) -> None:
    await user.apply(draw_bare_pod(user.rng, user.next_name("bare")))


async def delete_pod(user: UserClient) -> None:
    await user.delete_random(await user.all(kinds.PODS))


async def force_delete_pods(user: UserClient) -> None:
    """Delete a node and force delete its pods; StatefulSet pods reappear elsewhere."""
    managed = {node["metadata"]["name"]: node for node in await user.nodes_with_node_claim()}
    pods = [pod for pod in await user.all(kinds.PODS) if pod["spec"].get("nodeName") in managed]
    stateful = [pod for pod in pods if controller_ref(pod).get("kind") == "StatefulSet"]
    if not pods:
        return
    name = user.rng.choice(stateful or pods)["spec"]["nodeName"]
    if not is_deleting(managed[name]):
        await user.delete(managed[name])
        await user.clock.sleep(user.rng.uniform(0.0, 3.0))
    for pod in (pod for pod in stateful or pods if pod["spec"]["nodeName"] == name):
        await user.delete(pod, DeleteOptions(grace_s=0))


ACTION_HANDLERS: dict[str, Callable[[UserClient], Awaitable[None]]] = {
    "delete a node": delete_node,
    "delete a machine": delete_node_claim,
    "create a machine": create_node_claim,
    "create a bad machine": create_invalid_node_claim,
    "scale": scale,
    "scale to zero": scale_to_zero,
    "cordon": cordon,
    "uncordon": uncordon,
    "edit the settings": edit_settings,
    "edit the settings with invalid values": set_invalid_settings,
    "remove a disruption budget": delete_pdb,
    "create a disruption budget": create_pdb,
    "create a pod": create_pod,
    "delete a pod": delete_pod,
    "force-delete a pod": force_delete_pods,
    "interfere": interfere,
    "delete a command": delete_command,
    "protect a node": protect_node,
    "delete a provisioner": delete_node_pool,
    "change a TTL": change_ttl,
    "delete a foreign node": delete_foreign_node,
    "annotate a deadline": annotate_deadline,
    "edit a provisioner": edit_node_pool,
}


EXPIRATION_TTL = "ttlSecondsUntilExpired"
RECOVERY_EXPIRATION_TTL_S = 86_400
"""The expiration TTL that is set when fault injection ends. It is longer than any run, because a
cluster whose nodes keep expiring never converges.
"""


class RandomUser(UserClient):
    """Performs the scenario's actions at random intervals."""

    async def run(self) -> None:
        """Perform actions until cancelled."""
        actions = [action for action, _ in self.scenario.action_weights]
        weights = [weight for _, weight in self.scenario.action_weights]
        while True:
            await self.clock.sleep(self.rng.expovariate(1 / self.scenario.action_interval_s))
            (action,) = self.rng.choices(actions, weights)
            try:
                await correct_settings(self)
                await ACTION_HANDLERS[action](self)
            except ApiError:
                continue

    async def remove_blockers(self) -> None:
        """Remove whatever would block drains forever or keep starting new ones."""
        await correct_settings(self)
        for node_pool in await self.all(kinds.PROVISIONERS):
            if (name := node_pool["metadata"]["name"]) in self.node_pools_with(EXPIRATION_TTL):
                await self.patch_pool(name, {EXPIRATION_TTL: RECOVERY_EXPIRATION_TTL_S})
        for pdb in await self.all(kinds.PDBS):
            await self.delete(pdb)
        # Members that keep returning to a node stall its drain for as long as they are a majority.
        for members in await self.all(kinds.STATEFUL_SETS):
            spec = members["spec"]
            if tolerates_cordon(spec["template"]) and get_kept_majority(members):
                await self.patch(members, {"spec": {"replicas": 2}})
        for pod in await self.all(kinds.PODS):
            if pod["metadata"].get("finalizers"):
                await self.patch(pod, {"metadata": {"finalizers": None}})
