"""Applications that a careless drain takes down: quorums, locks and single replicas.

They have a pool of their own, which drifts again and again, sometimes while no new pod can start.
The safety invariants judge those drains. Once the faults have stopped, every wait must end: the
drifted nodes go, and all the applications serve.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import count
from random import Random

from tests.invariants import holds
from tests.invariants.ground_truth import (
    GroundTruth,
    created_at,
    get_annotations,
    get_status,
    has_condition,
    is_workload,
    name_of,
    pool_name,
)
from tests.invariants.safety import InvariantChecker
from tests.swarm.spread import LIMITS, ZONES
from tests.swarm.user_actions import UserClient, name_ref
from unmoor.model import duration, kinds, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import POD_QUOTA
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node import pod_start

INVARIANT = "every-wait-for-a-workload-ends"
NAME = "applications"
"""The name of the NodePool, its taint and the namespace."""
QUORUM, LOCK, REPLICATED, GUARDED, RECREATED, ZONAL, CAPPED = APPS = (
    "quorum",
    "lock",
    "replicated",
    "guarded",
    "recreated",
    "zonal",
    "capped",
)
BROKEN, GRACE_PERIOD = "broken", "with a grace period"
LONG_GRACE = "with a longer grace period than their node"
LOAD_BALANCER = "behind a load balancer"
COVERAGE_POINTS = tuple(
    f"{NAME} {point}" for point in (*APPS, BROKEN, GRACE_PERIOD, LONG_GRACE, LOAD_BALANCER)
)
WEEK_S = 604_800
"""The grace period that RabbitMQ's operator gives its pods."""
GRACE_PERIODS = ("", "", "10m", "20m", "30m")
"""The longer ones outlast the timeout of a surge."""
SHORT_WAITS = {"timing.surgeTimeout": "3m", "timing.uncordonCooldown": "3m"}
"""With the defaults, the attempts to move a lock take hours, so few seeds keep them."""
PDB_SPECS: tuple[JSON, ...] = (
    {"minAvailable": 1},
    {"maxUnavailable": 1},
    {"maxUnavailable": "50%"},
)
TAINT = {"key": NAME, "effect": "NoSchedule"}
INSTANCE_TYPES = ("c6i.large", "m5.large", "m6i.large")
MEMBER_CPU = "650m"
"""Two members of a quorum fit on a node."""
POLL_S = 10.0


def has_applications(seed: int, *, is_beside: bool) -> bool:
    """They run in a third of the standalone seeds, and in two thirds of those beside Karpenter."""
    return Random(f"swarm/applications/{seed}").randrange(3) < (2 if is_beside else 1)


class Applications:
    """Runs a quorum, a lock or both, with some neighbours."""

    def __init__(self, user: UserClient, checker: InvariantChecker) -> None:
        self._user, self._checker, self._truth = user, checker, checker.truth
        rng = self._rng = Random(f"swarm/application workloads/{user.scenario.seed}")
        apps = [*rng.choice(([QUORUM], [LOCK], [QUORUM, LOCK])), *rng.sample(APPS[2:], 2)]
        self._workloads = [draw_workload(rng, app) for app in apps]
        self.counts = Counter(f"{NAME} {app}" for app in apps)
        if (period := rng.choice(GRACE_PERIODS)) and user.is_v1:
            user.grace_periods[NAME] = period
            self.counts[f"{NAME} {GRACE_PERIOD}"] += 1
            self._draw_long_grace_periods(int(duration.parse(period)))
        self._pdbs_and_services = list(self._draw_pdbs_and_services(apps))
        self.settings = SHORT_WAITS if LOCK in apps and rng.randrange(8) else {}

    def _draw_long_grace_periods(self, period_s: int) -> None:
        """Let most pods claim their node's whole period or more. They still stop within seconds."""
        rng = Random(f"swarm/long grace periods/{self._user.scenario.seed}")
        for _, body in self._workloads:
            if grace_s := rng.choice((None, None, period_s, 2 * period_s, WEEK_S)):
                body["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = grace_s
                self.counts[f"{NAME} {LONG_GRACE}"] += grace_s > period_s

    def _draw_pdbs_and_services(self, apps: list[str]) -> Iterator[Manifest]:
        """Give some workloads a load balancer, or a PDB that may be looser than their floor."""
        rng = Random(f"swarm/application PDBs and Services/{self._user.scenario.seed}")
        for app in apps:
            if app in {QUORUM, REPLICATED} and rng.randrange(2):
                yield fixtures.pdb(app, NAME, app, **rng.choice(PDB_SPECS))
            if rng.randrange(4) == 0:
                self.counts[f"{NAME} {LOAD_BALANCER}"] += 1
                yield build_load_balancer(app)

    async def run(self) -> None:
        user, rng = self._user, self._rng
        await user.apply(
            fixtures.manifest(kinds.NAMESPACES, NAME),
            build_pool(budget=rng.choice((1, 3))),
            fixtures.pdb(GUARDED, NAME, GUARDED, minAvailable=rng.choice((1, "50%"))),
            *self._pdbs_and_services,
            *self._workloads,
        )
        for edition in count(1):
            await user.clock.sleep(rng.uniform(240.0, 600.0))
            stuck = rng.choice((None, None, None, None, pod_start.IMAGE_PULL, pod_start.UNREADY))
            self.counts[f"{NAME} {BROKEN}"] += bool(stuck)
            await self._reset(stuck)
            await user.patch_pool(NAME, {"annotations": {"example.org/edition": str(edition)}})
            await user.clock.sleep(rng.uniform(900.0, 1800.0))
            await self._reset()

    async def _reset(self, stuck: str | None = None) -> None:
        """Undo the scaling by other users, and set or remove the reason why new pods fail."""
        for ref, body in self._workloads:
            meta, replicas = {"annotations": {pod_start.STUCK: stuck}}, body["spec"]["replicas"]
            await self._user.api.patch(ref, {"metadata": meta, "spec": {"replicas": replicas}})

    async def check_end(self) -> None:
        """Report what is left after hours, then delete the applications.

        The caller has removed all PDBs and shortened ``unmoor.maxWait``. No timeout moves the
        holder of a lock, so it gets the annotation that ``unmoor status`` advises.
        """
        await self._reset()
        for ref in (ref for ref, _ in self._workloads if ref.name == LOCK):
            await self._user.api.patch(
                ref, {"metadata": {"annotations": {names.SURGE: names.FALSE}}}
            )
        await check_waits_end(self._user, self._checker)
        for ref, _ in self._workloads:
            await self._user.api.delete(ref)


async def check_waits_end(
    user: UserClient, checker: InvariantChecker, limit_s: float = holds.MAX_HOLD_S
) -> None:
    truth = checker.truth
    end_s = truth.time_s() + limit_s
    truth.tally.count(INVARIANT)
    while not checker.violations and (gap := next(_list_gaps(truth), None)):
        if truth.time_s() >= end_s:
            checker.report(INVARIANT, *gap)
        await _overrule_halt(user, truth)
        await user.clock.sleep(POLL_S)


async def _overrule_halt(user: UserClient, truth: GroundTruth) -> None:
    """Resume a rollout that a surge has halted, unless a pod on a new node could clear it.

    A lock then looks like a bad image, and only the user knows that the template is good.
    """
    commands = [c for c in truth.all("Disruption") if NAME in get_status(c).get("health", {})]
    if (last := max(commands, key=created_at, default=None)) is None:
        return
    health = get_status(last)["health"][NAME]
    nodes = (n for n in truth.all("Node") if pool_name(n) == NAME and not _has_drifted(truth, n))
    pods = (pod for node in nodes for pod in truth.pods_on(name_of(node)) if is_workload(pod))
    has_evidence = any(has_condition(pod, "Ready") for pod in pods)
    if health["result"] == "PodNotReady" and health.get("surged") and not has_evidence:
        resumed = {"metadata": {"annotations": {names.RESUME_ROLLOUT: name_of(last)}}}
        await user.api.patch(user.served(kinds.PROVISIONERS).ref(NAME), resumed)


def _list_gaps(truth: GroundTruth) -> Iterator[tuple[str, Ref]]:
    for node in truth.all("Node"):
        if pool_name(node) == NAME and _must_go(truth, node):
            yield f"drifted node {name_of(node)} is still there", kinds.NODES.ref(name_of(node))
    for owner in (*truth.all("Deployment"), *truth.all("StatefulSet")):
        ref, ready = name_ref(owner), get_status(owner).get("readyReplicas", 0)
        if ref.namespace == NAME and ready < owner["spec"]["replicas"]:
            yield f"{ref} has only {ready} of its pods ready", ref


def _has_drifted(truth: GroundTruth, node: JSON) -> bool:
    claims = truth.node_claims_for(node["spec"].get("providerID", ""))
    return any(has_condition(claim, "Drifted") for claim in claims)


def _must_go(truth: GroundTruth, node: JSON) -> bool:
    """A user may have protected the node, or the pods of others that tolerate its taint."""
    pods = filter(is_workload, truth.pods_on(name_of(node)))
    return (
        _has_drifted(truth, node)
        and truth.may_disrupt(node)
        and names.DO_NOT_DISRUPT not in get_annotations(node)
        and all(pod["metadata"]["namespace"] == NAME for pod in pods)
    )


def build_pool(budget: int) -> Manifest:
    return fixtures.provisioner(
        NAME,
        annotations={names.BUDGETS: f'[{{"nodes": "{budget}"}}]'},
        requirements=[{"key": names.INSTANCE_TYPE, "operator": "In", "values": [*INSTANCE_TYPES]}],
        taints=[TAINT],
        limits=LIMITS,
        ttlSecondsAfterEmpty=30,
    )


def build_load_balancer(app: str) -> Manifest:
    spec = {
        "type": "LoadBalancer",
        "externalTrafficPolicy": "Local",
        "selector": {"app": app},
        "ports": [{"port": 80}],
    }
    return fixtures.manifest(kinds.SERVICES, app, spec, namespace=NAME)


def draw_workload(rng: Random, app: str) -> Manifest:
    annotations = {pod_start.START_SECONDS: str(rng.choice((5, 20, 60)))}
    if app == LOCK:
        annotations[pod_start.LOCK] = rng.choice((pod_start.UNREADY, pod_start.CRASH_LOOP))
    selector = {names.PROVISIONER_NAME: NAME} | ({names.ZONE: ZONES[0]} if app == ZONAL else {})
    pod = fixtures.pod_template(app, annotations, nodeSelector=selector, tolerations=[TAINT])
    spec: JSON = {"replicas": 1}
    if app == QUORUM:
        pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = MEMBER_CPU
        policy = rng.choice(("OrderedReady", "Parallel"))
        spec = {"replicas": rng.choice((3, 5)), "podManagementPolicy": policy, "serviceName": app}
    elif app == REPLICATED:
        strategy = {"rollingUpdate": {"maxUnavailable": rng.choice((0, 2, "25%"))}}
        spec = {"replicas": 4, "strategy": strategy}
    elif app == RECREATED:
        spec["strategy"] = {"type": "Recreate"}
    elif app == ZONAL:  # The old pod keeps the new one Pending.
        term = {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": names.ZONE}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
        pod["spec"]["affinity"] = {"podAntiAffinity": required}
    resource = kinds.STATEFUL_SETS if app == QUORUM else kinds.DEPLOYMENTS
    ref, body = fixtures.workload(resource, app, NAME, pod, **spec)
    if app == CAPPED:  # The new pod needs the old one's share of a quota.
        body["metadata"]["annotations"] = {POD_QUOTA: "1"}
    return ref, body
