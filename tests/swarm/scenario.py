"""Derives a swarm scenario from a seed: cluster, workloads, user actions and faults.

Everything is drawn before the run starts. Separate concerns use separate random generators, so
changing one does not change the others. Each seed has at least three kinds of faults.
"""

import json
from collections.abc import Iterable, Iterator, Sequence
from random import Random
from typing import Any

import msgspec

from tests.swarm.provisioning_scenario import ProvisioningScenario, generate_provisioning_scenario
from unmoor.model import kinds, names
from unmoor.model.config import commitments
from unmoor.model.core.meta import JSON
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.sim import fixtures
from unmoor.sim.faults.injectors import ALWAYS, ApiFaults, CloudFaults, Ratio
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node.kubelet import RUN_SECONDS, STOP_SECONDS

CONCURRENCY_SETTING = "unmoor.maxConcurrentCommands"
OVERSIZED_TYPES = ("c6i.8xlarge", "m5.8xlarge")
OVERSIZED_ONE_IN = 8


def _is_oversized(seed: int) -> bool:
    """Some scenarios start with oversized nodes, for consolidation to replace."""
    return Random(f"swarm/dear/{seed}").randrange(OVERSIZED_ONE_IN) == 0


def oversized_types(seed: int, choices: Sequence[str]) -> tuple[str, ...]:
    """Return oversized instance types if the seed starts with oversized nodes, otherwise ()."""
    return tuple(name for name in OVERSIZED_TYPES if name in choices) if _is_oversized(seed) else ()


def with_disruption_settings(seed: int, node_pools: Sequence[Manifest]) -> Iterator[Manifest]:
    """Add limits, consolidation, budgets, expiration, windows, repair rules and the ranking."""
    consolidated = _with_consolidation(seed, _with_limits(seed, node_pools))
    limited = _with_windows(seed, _with_expiration(seed, _with_budgets(seed, consolidated)))
    yield from _with_ranking(seed, _with_repair(seed, limited))


def _with_limits(seed: int, node_pools: Sequence[Manifest]) -> Iterator[Manifest]:
    rng = Random(f"swarm/limits/{seed}")
    for ref, body in node_pools:
        cores = None if _is_oversized(seed) else rng.choice((None, None, 4, 16, 40))
        limits = {} if cores is None else {"limits": {"resources": {"cpu": str(cores)}}}
        yield ref, {**body, "spec": {**body["spec"], **limits}}


def _with_consolidation(seed: int, node_pools: Iterable[Manifest]) -> Iterator[Manifest]:
    """Sometimes enable consolidation on Provisioners without an emptiness TTL, or on all."""
    rng = Random(f"swarm/consolidation/{seed}")
    is_on, is_everywhere = rng.randrange(3) == 0, rng.randrange(2) == 0
    if _is_oversized(seed):
        is_on = is_everywhere = True
    for ref, body in node_pools:
        has_ttl = "ttlSecondsAfterEmpty" in body["spec"]
        if not is_on or (has_ttl and not is_everywhere):
            yield ref, body
            continue
        kept = {key: value for key, value in body["spec"].items() if key != "ttlSecondsAfterEmpty"}
        yield ref, {**body, "spec": {**kept, "consolidation": {"enabled": True}}}


NODE_BUDGETS: tuple[list[JSON], ...] = (
    [{"nodes": "1"}],
    [{"nodes": "0", "reasons": ["Underutilized"]}],
    [{"nodes": "34%"}, {"nodes": "3", "reasons": ["Empty"]}],
    [{"nodes": "0", "schedule": "10 * * * *", "duration": "30m"}],
    [{"nodes": "1", "reasons": ["Empty"], "schedule": "0 * * * *", "duration": "20m"}],
)
COOLDOWNS_S = {"5m": 300.0, "1h": 3600.0}


def _with_budgets(seed: int, node_pools: Iterable[Manifest]) -> Iterator[Manifest]:
    rng = Random(f"swarm/node budgets/{seed}")
    is_on = rng.randrange(3) == 0
    for ref, body in node_pools:
        budgets = rng.choice(NODE_BUDGETS)
        if not is_on or rng.randrange(3) == 0:
            if not _draw_concurrency_setting(seed):
                yield ref, body
                continue
            budgets = [{"nodes": "4"}]  # Only a budget lets one command replace several nodes.
        budget_annotations = {names.BUDGETS: json.dumps(budgets)}
        yield ref, {**body, "metadata": {**body["metadata"], "annotations": budget_annotations}}


WINDOW_MINUTES = {"America/Los_Angeles": 45, "Asia/Kolkata": 15, "Asia/Kathmandu": 30, "UTC": 45}
"""The local minute in each zone that is a quarter to the hour in UTC. A window of half an hour from
then overlaps the time that every scheduled budget leaves open.
"""
WINDOW_REASONS = (None, ["Drifted", "Expired"], ["Underutilized"], ["Empty", "Expired"])


def _with_windows(seed: int, node_pools: Iterable[Manifest]) -> Iterator[Manifest]:
    """In a fifth of the scenarios, give most pools a maintenance window in every hour."""
    rng = Random(f"swarm/maintenance windows/{seed}")
    is_on = rng.randrange(5) == 0
    for ref, body in node_pools:
        if not is_on or rng.randrange(4) == 0:
            yield ref, body
            continue
        zone, reasons = rng.choice(sorted(WINDOW_MINUTES)), rng.choice(WINDOW_REASONS)
        common: JSON = {"timeZone": zone} | ({"reasons": reasons} if reasons else {})
        starts = (60 * hour + WINDOW_MINUTES[zone] for hour in range(24))
        windows = [
            common | {"start": format_clock(at), "end": format_clock(at + 30)} for at in starts
        ]
        annotations = body["metadata"].get("annotations", {}) | {
            names.MAINTENANCE_WINDOWS: json.dumps(windows)
        }
        yield ref, {**body, "metadata": {**body["metadata"], "annotations": annotations}}


SICK_CONDITION = "KernelDeadlock"


def _with_repair(seed: int, node_pools: Iterable[Manifest]) -> Iterator[Manifest]:
    """In a sixth of the scenarios, give the pools repair rules, and some a budget for them."""
    rng = Random(f"swarm/repair rules/{seed}")
    if rng.randrange(6):
        yield from node_pools
        return
    budget_rng = Random(f"swarm/repair budgets/{seed}")
    for ref, body in node_pools:
        rules = [
            {"type": SICK_CONDITION, "status": "True", "for": rng.choice(("1m", "3m"))},
            {"type": "Ready", "status": "Unknown", "for": rng.choice(("2m", "10m"))},
        ]
        annotations = body["metadata"].get("annotations", {}) | {names.REPAIR: json.dumps(rules)}
        if limit := budget_rng.choice((None, None, None, "0", "1")):
            budgets = json.loads(annotations.get(names.BUDGETS, "[]"))
            budgets.append({"nodes": limit, "reasons": ["Unhealthy"]})
            annotations[names.BUDGETS] = json.dumps(budgets)
        yield ref, {**body, "metadata": {**body["metadata"], "annotations": annotations}}


def draw_soft_taints(seed: int) -> str:
    """Return the setting's value, "" for the default, or "pool" for a ranking per pool."""
    return Random(f"swarm/soft taints/{seed}").choice(("", "", names.FALSE, names.TRUE, "pool"))


def _with_ranking(seed: int, node_pools: Iterable[Manifest]) -> Iterator[Manifest]:
    """Where pools ask for the ranking, every other one does."""
    for index, (ref, body) in enumerate(node_pools):
        if draw_soft_taints(seed) == "pool" and index % 2 == 0:
            annotations = body["metadata"].get("annotations", {}) | {names.SOFT_TAINTS: names.TRUE}
            yield ref, {**body, "metadata": {**body["metadata"], "annotations": annotations}}
        else:
            yield ref, body


def _draw_soft_taint_setting(seed: int) -> dict[str, str]:
    value = draw_soft_taints(seed)
    return {"unmoor.softTaints": value} if value in {names.TRUE, names.FALSE} else {}


def format_clock(minutes: int) -> str:
    return f"{minutes // 60 % 24:02}:{minutes % 60:02}"


def draw_cooldown_setting(seed: int) -> dict[str, str]:
    """Return the workload cooldown setting, or {} for the default."""
    rng = Random(f"swarm/respect/{seed}")
    value = "5m" if _is_oversized(seed) else rng.choice((None, None, *COOLDOWNS_S))
    return {} if value is None else {"unmoor.workloadMoveCooldown": value}


def _draw_concurrency_setting(seed: int) -> dict[str, str]:
    """A quarter of the scenarios run several commands at once."""
    rng = Random(f"swarm/concurrency/{seed}")
    return {} if rng.randrange(4) else {CONCURRENCY_SETTING: rng.choice(("2", "5"))}


def _draw_repack_settings(seed: int) -> dict[str, str]:
    """Half of the scenarios repack, some of them for any saving."""
    rng = Random(f"swarm/repack/{seed}")
    settings = {"unmoor.repack": "true", "unmoor.repackMinSavingPerPod": rng.choice(("0", "auto"))}
    return {} if rng.randrange(2) else settings


def _draw_commitments(seed: int, types: Sequence[str]) -> dict[str, str]:
    """A fifth of the scenarios have commitments, which cover a few of their nodes or all."""
    rng = Random(f"swarm/savings/{seed}")
    if rng.randrange(5) != 1:
        return {}
    instance_type = rng.choice(types)
    rows = (
        f"compute,,,,{rng.choice((0.1, 0.3, 1, 5))},0.3,",
        f"ec2-instance,{instance_type.partition('.')[0]},,,{rng.choice((0.1, 0.4))},0.4,",
        f"reserved,{rng.choice(types)},,{rng.randint(1, 4)},,0.4,2100-01-01T00:00:00Z",
        f"reserved,{instance_type},us-east-1a,{rng.randint(1, 2)},,0.4,",
    )
    expired = "compute,,,,100,0.3,2020-01-01T00:00:00Z"
    chosen = (commitments.HEADER, *rng.sample(rows, rng.randint(1, 3)), expired)
    return {commitments.SETTING: "\n".join(chosen)}


def _draw_repack_pool(seed: int) -> tuple[list[Manifest], list[tuple[str, str]], list[Manifest]]:
    """Return a Provisioner, its Machines and a workload for a third of the scenarios that repack.

    Each pod needs a node of its own, so only several replacements save money on all of them.
    """
    rng, name = Random(f"swarm/repack pool/{seed}"), "repack"
    if not _draw_repack_settings(seed) or rng.randrange(3):
        return [], [], []
    count = rng.randint(3, 5)
    apart = {"labelSelector": {"matchLabels": {"app": name}}, "topologyKey": names.HOSTNAME}
    pod = fixtures.pod_template(
        name,
        {},
        nodeSelector={names.PROVISIONER_NAME: name},
        affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}},
    )
    limits = {"resources": {"cpu": "1000"}}
    pool = fixtures.provisioner(name, consolidation={"enabled": True}, limits=limits)
    return (
        [*_with_budgets(seed, [pool])],
        [(f"{name}{index}", name) for index in range(count)],
        [fixtures.workload(kinds.DEPLOYMENTS, name, APPS_NAMESPACE, pod, replicas=count)],
    )


def _with_expiration(seed: int, node_pools: Iterable[Manifest]) -> Iterator[Manifest]:
    rng = Random(f"swarm/expiration/{seed}")
    for ref, body in node_pools:
        ttl_s = rng.choice((None, None, None, 900, 1800))
        expiration = {} if ttl_s is None else {"ttlSecondsUntilExpired": ttl_s}
        yield ref, {**body, "spec": {**body["spec"], **expiration}}


CLUSTER = "swarm"
FOREIGN_CLUSTER = "elsewhere"
"""Another cluster with instances in the same cloud."""
APPS_NAMESPACE = "apps"
SWARM_INSTANCE_TYPES = frozenset(
    f"{family}.{size}"
    for families, sizes in (
        ("c6i m5", "large xlarge 2xlarge 4xlarge 8xlarge"),
        ("c7g m6i r6i r7g", "large xlarge 2xlarge 4xlarge"),
        ("m7g", "medium large xlarge 2xlarge 4xlarge"),
        ("t3", "small medium large xlarge 2xlarge"),
        ("t4g", "small medium large xlarge"),
    )
    for family in families.split()
    for size in sizes.split()
)
"""A fixed list, so that scenarios do not change when the catalog grows."""
MIN_FAULTS = 3
MAX_FAULTS = 9

API_FAULTS = (
    "lost_request",
    "lost_answer",
    "conflict",
    "too_many",
    "server_error",
    "slow",
    "watch_cut",
    "watch_expired",
    "watch_late",
    "watch_silent",
)
CLOUD_FAULTS = (
    "lost_request",
    "lost_answer",
    "rate_limited",
    "stock_out",
    "failed",
    "slow",
    "lagging",
)
CHAOS_EVENTS = (
    "machine death",
    "kubelet crash",
    "restart",
    "kill",
    "memory wiped",
    "two instances",
    "two instances without a lease",
    "skew",
    "clock jump",
    "server restart",
)
"""Faults of instances, the API server and unmoor's processes."""
FAULT_KINDS = (
    *(f"api {name}" for name in API_FAULTS),
    *(f"cloud {name}" for name in CLOUD_FAULTS),
    *CHAOS_EVENTS,
)
CONSISTENCY_FAULTS = ("cloud invisible", "cloud keeps_token", "cloud token_pending")
"""Faults of an eventually consistent cloud. A seed has all of them or none, as decided by a
separate random generator.
"""

RATES: dict[str, tuple[Ratio, ...]] = {
    "watch_cut": ((1, 100), (1, 30)),
    "watch_expired": ((1, 3), (2, 3)),
    "watch_late": ((1, 60), (1, 25)),
    "watch_silent": ((1, 300), (1, 100)),
    "stock_out": ((1, 4), (1, 2)),
    "lagging": ((1, 2), (1, 1)),
}
DEFAULT_RATES: tuple[Ratio, ...] = ((1, 100), (1, 30), (1, 8), (1, 4))


class SwarmScenario(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that a seed determines before its run starts."""

    seed: int
    types: tuple[str, ...]
    node_pools: tuple[Manifest, ...] = msgspec.field(name="provisioners")
    node_claims: tuple[tuple[str, str], ...] = msgspec.field(name="machines")
    """(name, pool) of each managed NodeClaim."""
    foreign_nodes: int
    apps: tuple[Manifest, ...]
    pdbs: tuple[Manifest, ...]
    settings: dict[str, str]
    faults: tuple[str, ...]
    api: ApiFaults
    cloud: CloudFaults
    chaos_events: dict[str, int]
    """Number of occurrences of each event."""
    action_weights: tuple[tuple[str, int], ...]
    """The user actions and their relative weights."""
    action_interval_s: float
    """Mean time between user actions."""
    provisioning: ProvisioningScenario
    """Extra provisioning stress. Its objects and constraints are already included in
    ``node_pools`` and ``apps``.
    """
    karpenter_api: KarpenterApi = KarpenterApi.V1ALPHA5
    """On v1, the manifests are translated when they are applied."""
    has_webhook: bool = False
    is_beside: bool = False
    """Whether the model of Karpenter provisions, and unmoor runs beside it."""
    surge_marks: dict[str, str] = {}
    """The annotations with which every pool is created."""

    @property
    def claim_owner(self) -> str:
        """The managed-by annotation of the cluster's own NodeClaims. Karpenter's have none."""
        return "" if self.is_beside else CLUSTER

    def describe(self) -> Iterator[str]:
        node_pools = ", ".join(
            f"{ref.name} ({_describe_node_pool(body)})" for ref, body in self.node_pools
        )
        yield f"seed {self.seed}: {pluralize(len(self.node_claims), 'machine')} of {node_pools}"
        yield f"  {pluralize(self.foreign_nodes, 'unmanaged node')}; types {', '.join(self.types)}"
        yield f"  API version: {self.karpenter_api}"
        yield f"  workloads: {', '.join(str(ref) for ref, _ in self.apps)}"
        yield from self.provisioning.describe()
        pdbs = ", ".join(f"{ref.name} {_describe_pdb(body)}" for ref, body in self.pdbs)
        yield f"  PDBs: {pdbs or 'none'}"
        settings = ", ".join(f"{k}={v}" for k, v in sorted(self.settings.items()))
        yield f"  settings: {settings}".replace("\n", "; ")
        yield f"  annotations of every pool: {self.surge_marks or 'none'}"
        yield f"  faults: {', '.join(self.faults)}"
        actions = ", ".join(f"{action} {weight}" for action, weight in self.action_weights)
        yield f"  user actions, every {self.action_interval_s:.0f} s: {actions}"


def _describe_pdb(body: JSON) -> str:
    return " ".join(f"{k}={v}" for k, v in body["spec"].items() if k != "selector")


def _describe_node_pool(body: JSON) -> str:
    fields = {**body["spec"], **body["metadata"].get("annotations", {})}
    fields.pop("providerRef")
    if names.MAINTENANCE_WINDOWS in fields:
        fields[names.MAINTENANCE_WINDOWS] = (
            f"hourly like {json.loads(fields[names.MAINTENANCE_WINDOWS])[0]}"
        )
    return " ".join(f"{k}={v}" for k, v in fields.items()) or "no disruption settings"


def generate_scenario(seed: int, types: Sequence[str]) -> SwarmScenario:
    """Draw a seed's scenario.

    It uses those of ``types`` that are in ``SWARM_INSTANCE_TYPES``, or all of them if there are no
    such types.
    """
    rng = Random(f"swarm/{seed}")
    choices = sorted(SWARM_INSTANCE_TYPES.intersection(types)) or sorted(types)
    default_types = tuple(sorted(rng.sample(choices, min(2, len(choices)))))
    types = oversized_types(seed, choices) or default_types
    node_pools = tuple(with_disruption_settings(seed, _draw_node_pools(rng)))
    node_claims = tuple(
        (f"m{index}", rng.choice(node_pools)[0].name) for index in range(rng.randint(5, 9))
    )
    apps = tuple(_draw_apps(rng))
    provisioning = generate_provisioning_scenario(seed, APPS_NAMESPACE, apps)
    pdbs = tuple(_draw_pdbs(rng, apps))
    faults = tuple(sorted(rng.sample(FAULT_KINDS, rng.randint(MIN_FAULTS, MAX_FAULTS))))
    api = {name: _draw_rate(rng, name) for name in API_FAULTS if f"api {name}" in faults}
    cloud: dict[str, Any]
    cloud = {name: _draw_rate(rng, name) for name in CLOUD_FAULTS if f"cloud {name}" in faults}
    consistency = _draw_consistency(seed)
    repack_pools, repack_node_claims, repack_apps = _draw_repack_pool(seed)
    return SwarmScenario(
        seed=seed,
        types=types,
        node_pools=(*node_pools, *provisioning.node_pools, *repack_pools),
        node_claims=(*node_claims, *repack_node_claims),
        foreign_nodes=rng.randint(1, 2),
        apps=(*provisioning.apply(apps), *repack_apps),
        pdbs=pdbs,
        settings=_draw_settings(rng)
        | draw_cooldown_setting(seed)
        | _draw_concurrency_setting(seed)
        | _draw_repack_settings(seed)
        | _draw_soft_taint_setting(seed)
        | _draw_commitments(seed, types),
        faults=(*faults, *(CONSISTENCY_FAULTS if consistency else ())),
        api=ApiFaults(**api),
        cloud=CloudFaults(**cloud, **consistency),
        chaos_events={kind: rng.randint(1, 6) for kind in CHAOS_EVENTS if kind in faults},
        action_weights=(*_draw_action_weights(rng), *_draw_drift_edits(seed)),
        action_interval_s=rng.choice((60.0, 120.0, 240.0, 400.0)),
        provisioning=provisioning,
    )


def _draw_consistency(seed: int) -> dict[str, Any]:
    """Return the CloudFaults of an eventually consistent cloud for a quarter of the seeds."""
    rng = Random(f"swarm/consistency/{seed}")
    if rng.randrange(4):
        return {}
    return {
        "invisible": rng.choice(((1, 2), ALWAYS)),
        "keeps_token": rng.choice(((1, 8), (1, 3))),
        "token_pending": ALWAYS,
        "consistency_seed": seed,
    }


def _draw_rate(rng: Random, name: str) -> Ratio:
    return rng.choice(RATES.get(name, DEFAULT_RATES))


def _draw_node_pools(rng: Random) -> tuple[Manifest, ...]:
    """Draw two Provisioners. Usually one or both have an emptiness TTL."""
    ttls = rng.choice(((30, None), (60, None), (300, None), (30, 120), (0, 300), (None, None)))
    specs: list[JSON] = [{} if ttl_s is None else {"ttlSecondsAfterEmpty": ttl_s} for ttl_s in ttls]
    return (fixtures.provisioner("red", **specs[0]), fixtures.provisioner("blue", **specs[1]))


def _draw_apps(rng: Random) -> Iterator[Manifest]:
    for index in range(rng.randint(3, 5)):
        app = f"web{index}"
        yield fixtures.workload(
            kinds.DEPLOYMENTS,
            app,
            APPS_NAMESPACE,
            _draw_pod_template(rng, app),
            replicas=rng.randint(1, 6),
        )
    if rng.randrange(4):
        pod = _draw_pod_template(rng, "db")
        policy = rng.choice(("OrderedReady", "Parallel"))
        yield fixtures.workload(
            kinds.STATEFUL_SETS,
            "db",
            APPS_NAMESPACE,
            pod,
            replicas=rng.randint(1, 3),
            serviceName="db",
            podManagementPolicy=policy,
        )
    if rng.randrange(2):
        yield fixtures.workload(
            kinds.DAEMON_SETS, "agent", APPS_NAMESPACE, fixtures.pod_template("agent", {})
        )
    if rng.randrange(2):
        pod = fixtures.pod_template("batch", {RUN_SECONDS: str(rng.randint(30, 900))})
        yield fixtures.job("batch", APPS_NAMESPACE, pod, rng.randint(1, 4))
    for index in range(rng.randint(0, 2)):
        yield draw_bare_pod(rng, f"naked{index}")


def draw_bare_pod(rng: Random, name: str) -> Manifest:
    """Draw a pod without a controller, sometimes with a third-party finalizer."""
    finalizers = ["example.org/hold"] if rng.randrange(4) == 0 else []
    stop = {STOP_SECONDS: str(rng.choice((1, 5, 400)))}
    spec = fixtures.pod_spec(terminationGracePeriodSeconds=rng.choice((0, 5, 30)))
    return fixtures.bare_pod(name, APPS_NAMESPACE, spec, annotations=stop, finalizers=finalizers)


def _draw_pod_template(rng: Random, app: str) -> JSON:
    annotations: dict[str, str] = {}
    overrides: dict[str, Any] = {"terminationGracePeriodSeconds": rng.choice((0, 5, 10, 30, 120))}
    if rng.randrange(4) == 0:
        annotations[STOP_SECONDS] = str(rng.choice((1, 20, 300)))
    if rng.randrange(6) == 0:
        annotations[names.DO_NOT_EVICT] = names.TRUE
    if rng.randrange(5) == 0:
        overrides["tolerations"] = [{"operator": "Exists"}]
    if rng.randrange(4) == 0:
        overrides["priorityClassName"] = rng.choice(
            (names.SYSTEM_CLUSTER_CRITICAL, names.SYSTEM_NODE_CRITICAL)
        )
    return fixtures.pod_template(app, annotations, **overrides)


def _draw_pdbs(rng: Random, apps: Sequence[Manifest]) -> Iterator[Manifest]:
    for ref, body in apps:
        if ref.kind not in {"Deployment", "StatefulSet"} or not rng.randrange(3):
            continue
        replicas = body["spec"]["replicas"]
        spec = rng.choice(
            (
                {"minAvailable": max(replicas - 1, 0)},
                {"maxUnavailable": 1},
                {"maxUnavailable": "34%"},
                {"minAvailable": "50%"},
                {"minAvailable": replicas},
                {"maxUnavailable": 0},
            )
        )
        if rng.randrange(4) == 0:
            spec = {**spec, "unhealthyPodEvictionPolicy": "AlwaysAllow"}
        yield fixtures.pdb(ref.name, APPS_NAMESPACE, ref.name, **spec)
        if rng.randrange(6) == 0:
            yield fixtures.pdb(f"{ref.name}-too", APPS_NAMESPACE, ref.name, maxUnavailable=1)


def _draw_settings(rng: Random) -> dict[str, str]:
    """Draw unmoor's settings, with longer intervals than the defaults to keep simulations fast."""
    data = {
        "aws.clusterName": CLUSTER,
        "timing.drainPollInterval": rng.choice(("5s", "10s")),
        "timing.disruptionInterval": rng.choice(("15s", "30s")),
        "timing.maxEvictionBackoff": rng.choice(("20s", "40s")),
    }
    if rng.randrange(4) == 0:
        data["unmoor.drainDeadline"] = rng.choice(("3m", "10m"))
    if rng.randrange(4) == 0:
        data["unmoor.loadBalancerWait"] = rng.choice(("5s", "45s"))
    return data


VALID_SETTINGS = (
    {"unmoor.loadBalancerWait": "20s"},
    {"unmoor.returningPodsThreshold": "2"},
    {"unmoor.disruptionHistoryLimit": "3"},
    {"timing.drainPollInterval": "3s"},
    {"timing.machineGCInterval": "45s"},
    {"unmoor.drainDeadline": "8m"},
)
INVALID_SETTINGS = (
    {"unmoor.drainDeadline": "soon"},
    {"timing.drainPollInterval": "-1s"},
    {"unmoor.returningPodsThreshold": "many"},
    {"timing.evictionBackoff": "1h", "timing.maxEvictionBackoff": "1s"},
    {"no.such.key": "1"},
)

EDIT_NODE_POOL = "edit a provisioner"  # It is drawn separately, so other draws are unchanged.
BASE_ACTIONS = (
    "delete a node",
    "delete a machine",
    "create a machine",
    "create a bad machine",
    "scale",
    "scale to zero",
    "cordon",
    "uncordon",
    "edit the settings",
    "edit the settings with invalid values",
    "remove a disruption budget",
    "create a disruption budget",
    "create a pod",
    "delete a pod",
    "force-delete a pod",
    "interfere",
    "delete a command",
    "protect a node",
    "delete a provisioner",
    "change a TTL",
    "delete a foreign node",
    "annotate a deadline",
)
USER_ACTIONS = (*BASE_ACTIONS, EDIT_NODE_POOL)
"""All user actions. Adding to or reordering ``BASE_ACTIONS`` changes the scenario of every seed."""


def _draw_drift_edits(seed: int) -> tuple[tuple[str, int], ...]:
    """In a third of the scenarios a user edits pools, which causes drift."""
    rng = Random(f"swarm/drift/{seed}")
    return ((EDIT_NODE_POOL, rng.randint(1, 3)),) if rng.randrange(3) == 0 else ()


def _draw_action_weights(rng: Random) -> tuple[tuple[str, int], ...]:
    """Draw a subset of the actions, with weights; a few are always included."""
    sampled = sorted(rng.sample(BASE_ACTIONS, rng.randint(6, len(BASE_ACTIONS))))
    always = {
        "delete a node",
        "create a machine",
        "scale to zero",
        "interfere",
        "force-delete a pod",
    }
    weights = {action: rng.randint(1, 6) for action in sampled}
    weights |= {action: rng.randint(2, 6) for action in sorted(always - set(sampled))}
    return tuple(sorted(weights.items()))
