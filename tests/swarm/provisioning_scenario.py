"""Extra provisioning stress for a swarm run: constrained pods, slow boots and shortages.

About a third of the seeds have it. It uses its own random generator, so the rest of the scenario is
unaffected. Every constraint can be satisfied by a new NodeClaim of the standard NodePools once
capacity is available again.
"""

from collections.abc import Callable, Iterator, Sequence
from random import Random

import msgspec

from unmoor.model import kinds, names
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG, UNAVAILABLE
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import Api, ApiError, Clock
from unmoor.sim import fixtures
from unmoor.sim.fixtures import Manifest

ONE_IN = 3
"""One seed in this many has a provisioning scenario."""
GREEN = "green"
"""The name of an extra pool with a higher weight and only two zones. It always has limits,
because some pods cannot run on its nodes.
"""
LOGS = "logs"
"""An extra DaemonSet."""
PORT = 8080
SHORTAGE_PATTERNS = (
    "* us-east-1a *",
    "* us-east-1b *",
    "* * on-demand",
    "c6a.* * *",
    "t3*.* * *",
    "c* * *",
    "* * *",
)
"""Unavailable offerings, as "type zone capacity-type" patterns."""
BOOT_TIMES_S: tuple[tuple[float, float] | None, ...] = (None, (60.0, 240.0), (120.0, 420.0))
"""Boot time ranges, all below the 15 minute registration timeout."""


class CapacityShortage(msgspec.Struct, frozen=True):
    """A period of insufficient capacity, in seconds since user actions began."""

    begins_s: float
    ends_s: float
    pattern: str


class ProvisioningScenario(msgspec.Struct, frozen=True, kw_only=True):
    """What a seed adds to stress provisioning.

    ``constraints`` maps an app's name to keys of ``POD_SPEC_MUTATORS``. If ``boot_s`` is None,
    nodes take the default time to boot.
    """

    constraints: dict[str, tuple[str, ...]] = {}
    node_pools: tuple[Manifest, ...] = msgspec.field(default=(), name="provisioners")
    daemons: tuple[Manifest, ...] = ()
    boot_s: tuple[float, float] | None = None
    shortages: tuple[CapacityShortage, ...] = ()

    def apply(self, apps: Sequence[Manifest]) -> tuple[Manifest, ...]:
        """Return the workloads with their constraints added, plus the extra DaemonSets."""
        constrained = (
            _with_constraints(app, self.constraints.get(app[0].name, ())) for app in apps
        )
        return (*constrained, *self.daemons)

    def describe(self) -> Iterator[str]:
        if self.constraints:
            parts = (
                f"{app} {' and '.join(items)}" for app, items in sorted(self.constraints.items())
            )
            yield f"  pods: {', '.join(parts)}"
        if self.boot_s is not None:
            yield "  boot time: {:.0f} to {:.0f} s".format(*self.boot_s)
        if self.shortages:
            parts = (
                f"{shortage.pattern!r} from {shortage.begins_s:.0f} to {shortage.ends_s:.0f} s"
                for shortage in self.shortages
            )
            yield f"  capacity shortages: {', '.join(parts)}"


def generate_provisioning_scenario(
    seed: int, namespace: str, apps: Sequence[Manifest]
) -> ProvisioningScenario:
    """Draw the scenario for a seed's workloads; it is empty for most seeds."""
    rng = Random(f"swarm/demands/{seed}")
    if rng.randrange(ONE_IN):
        return ProvisioningScenario()
    long_lived = [ref.name for ref, _ in apps if ref.kind in {"Deployment", "StatefulSet"}]
    constraints = {app: tuple(_draw_constraints(rng)) for app in long_lived}
    return ProvisioningScenario(
        constraints={app: drawn for app, drawn in constraints.items() if drawn},
        node_pools=tuple(_draw_node_pools(rng)),
        daemons=tuple(_draw_daemon_sets(rng, namespace)),
        boot_s=rng.choice(BOOT_TIMES_S),
        shortages=tuple(_draw_shortages(rng)),
    )


def _draw_constraints(rng: Random) -> Iterator[str]:
    """Draw at most one topology constraint, since two could conflict, one size and one host
    port.
    """
    topology, size, port = (
        rng.choice(sorted(mutators))
        for mutators in (TOPOLOGY_MUTATORS, SIZE_MUTATORS, PORT_MUTATORS)
    )
    enabled = (rng.randrange(3) > 0, rng.randrange(2) > 0, rng.randrange(4) == 0)
    yield from (name for name, is_on in zip((topology, size, port), enabled, strict=True) if is_on)


def _draw_node_pools(rng: Random) -> Iterator[Manifest]:
    if rng.randrange(4):
        zones = sorted(rng.sample(("us-east-1a", "us-east-1b", "us-east-1c"), 2))
        spec: JSON = {}
        if rng.randrange(2):
            spec["ttlSecondsAfterEmpty"] = 60
        if rng.randrange(2):
            spec["taints"] = [{"key": "example.org/own", "effect": "NoSchedule"}]
        yield fixtures.provisioner(
            GREEN,
            weight=rng.choice((10, 50)),
            limits={"resources": {"cpu": rng.choice(("4", "12")), "memory": "64Gi"}},
            requirements=[{"key": names.ZONE, "operator": "In", "values": zones}],
            **spec,
        )


def _draw_daemon_sets(rng: Random, namespace: str) -> Iterator[Manifest]:
    if rng.randrange(4):
        pod = fixtures.pod_template(LOGS, {})
        _set_requests(pod["spec"], rng.choice(("300m", "600m")), rng.choice(("128Mi", "1Gi")))
        yield fixtures.workload(kinds.DAEMON_SETS, LOGS, namespace, pod)


def _draw_shortages(rng: Random) -> Iterator[CapacityShortage]:
    for _ in range(rng.choice((0, 1, 2, 4))):
        begins_s = rng.uniform(0.0, 5400.0)
        pattern = rng.choice(SHORTAGE_PATTERNS)
        yield CapacityShortage(begins_s, begins_s + rng.uniform(120.0, 1500.0), pattern)


def _with_constraints(app: Manifest, constraints: Sequence[str]) -> Manifest:
    ref, body = app
    if not constraints:
        return app
    pod = msgspec.json.decode(msgspec.json.encode(body["spec"]["template"]))
    for constraint in constraints:
        POD_SPEC_MUTATORS[constraint](pod["spec"], ref.name)
    return ref, {**body, "spec": {**body["spec"], "template": pod}}


# Pod spec mutators. ``app`` is the value of the pods' app label.

PodSpecMutator = Callable[[JSON, str], None]


def _spread(key: str, when: str) -> PodSpecMutator:
    def mutate(spec: JSON, app: str) -> None:
        selector = {"matchLabels": {"app": app}}
        spec["topologySpreadConstraints"] = [
            {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": when, "labelSelector": selector}
        ]

    return mutate


def _pod_affinity(kind: str, key: str, *, required: bool, target_app: str = "") -> PodSpecMutator:
    """Return a mutator that adds a ``podAffinity`` or ``podAntiAffinity`` term, as ``kind`` says.

    The term selects the pods of ``target_app``, or by default those of the pod's own app.
    """

    def mutate(spec: JSON, app: str) -> None:
        term = {"labelSelector": {"matchLabels": {"app": target_app or app}}, "topologyKey": key}
        preferred = {"weight": 10, "podAffinityTerm": term}
        terms = (
            {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
            if required
            else {"preferredDuringSchedulingIgnoredDuringExecution": [preferred]}
        )
        spec["affinity"] = {kind: terms}

    return mutate


TOPOLOGY_MUTATORS: dict[str, PodSpecMutator] = {
    "anti-affinity": _pod_affinity("podAntiAffinity", names.HOSTNAME, required=True),
    "anti-affinity to web0": _pod_affinity(
        "podAntiAffinity", names.HOSTNAME, required=True, target_app="web0"
    ),
    "in one zone": _pod_affinity("podAffinity", names.ZONE, required=True),
    "preferred anti-affinity": _pod_affinity("podAntiAffinity", names.HOSTNAME, required=False),
    "preferred co-location with web0": _pod_affinity(
        "podAffinity", names.ZONE, required=False, target_app="web0"
    ),
    "preferred spread over nodes": _spread(names.HOSTNAME, "ScheduleAnyway"),
    "spread over nodes": _spread(names.HOSTNAME, "DoNotSchedule"),
    "spread over zones": _spread(names.ZONE, "DoNotSchedule"),
}


def _set_requests(spec: JSON, cores: str, memory: str) -> None:
    spec["containers"][0]["resources"] = {"requests": {"cpu": cores, "memory": memory}}


def _set_host_port(spec: JSON, port: int) -> None:
    spec["containers"][0]["ports"] = [{"containerPort": port, "hostPort": port}]


SIZE_MUTATORS: dict[str, PodSpecMutator] = {
    "of 1.5 cores": lambda spec, _app: _set_requests(spec, "1500m", "1Gi"),
    "of 3 cores": lambda spec, _app: _set_requests(spec, "3", "2Gi"),
}
PORT_MUTATORS: dict[str, PodSpecMutator] = {
    "with a host port": lambda spec, _app: _set_host_port(spec, PORT)
}
POD_SPEC_MUTATORS = {**TOPOLOGY_MUTATORS, **SIZE_MUTATORS, **PORT_MUTATORS}
"""Mutators are drawn from their sorted names, so adding or renaming one can change the scenario of
any seed.
"""


class ShortageInjector:
    """Makes offerings unavailable on a schedule; overlapping shortages all apply."""

    def __init__(self, api: Api, clock: Clock, shortages: Sequence[CapacityShortage]) -> None:
        self._api = api
        self._clock = clock
        self._shortages = shortages

    async def run(self) -> None:
        """Begin and end each shortage, relative to now."""
        start_s = self._clock.now().mono
        for at_s in sorted({at_s for s in self._shortages for at_s in (s.begins_s, s.ends_s)}):
            await self._clock.sleep(start_s + at_s - self._clock.now().mono)
            patterns = [s.pattern for s in self._shortages if s.begins_s <= at_s < s.ends_s]
            await self._write(patterns)

    async def end(self) -> None:
        if self._shortages:
            await self._write(())

    async def _write(self, patterns: Sequence[str]) -> None:
        data = {UNAVAILABLE: "\n".join(patterns)}
        try:
            await self._api.patch(SIMULATED_CLOUD_CONFIG, {"data": data})
        except ApiError as error:
            if not error.is_not_found(SIMULATED_CLOUD_CONFIG):
                raise
            body = {"apiVersion": "v1", "kind": "ConfigMap", "data": data}
            name = {
                "name": SIMULATED_CLOUD_CONFIG.name,
                "namespace": SIMULATED_CLOUD_CONFIG.namespace,
            }
            await self._api.create(SIMULATED_CLOUD_CONFIG, {**body, "metadata": name})
