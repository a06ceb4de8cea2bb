"""Functions that add one constraint to a generated workload.

They cover resource requests and priority, inter-pod constraints and node constraints. The
``variant`` argument is a counter that selects one of the forms that a constraint can take.
``matchLabelKeys`` are left as written: API servers from 1.34 merge them into the selector on pod
creation, with the same meaning.
"""

from unmoor.model import kinds, names, resources
from unmoor.model.core.meta import JSON
from unmoor.model.core.node_selector import FIELD_NAME
from unmoor.model.names import TRUE
from unmoor.model.resources import CPU, MEMORY
from unmoor.sim.apiserver.passive_kinds import PASSIVE_KINDS
from unmoor.sim.clusters import nodes, objects
from unmoor.sim.clusters.nodes import DEVICE, POOL, POOLS
from unmoor.sim.clusters.objects import MIB, expression, selector
from unmoor.sim.clusters.profile import ClusterFeature
from unmoor.sim.clusters.workloads import (
    APP,
    TEAM,
    TENANT,
    TENANTS,
    TIER,
    GeneratedApp,
    GenerationContext,
    Mutator,
    append_at,
)
from unmoor.sim.fixtures import Manifest, pdb

SANDBOX = "sandbox"
OVERHEAD = {"cpu": "100m", "memory": "64Mi"}
PRIORITIES: dict[str, tuple[int, str]] = {
    "important": (1000, "PreemptLowerPriority"),
    "spare": (-10, "Never"),
}
"""Value and preemption policy of each PriorityClass."""


def add_init_container(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add an init container that requests half of the pod's size, or more than the pod."""
    del ctx
    cpu, memory = app.size
    if variant % 2:
        cpu, memory = cpu + 250, memory + 128
    else:
        cpu, memory = cpu // 2, memory // 2
    init = objects.container("init", cpu_milli=cpu, memory_mib=memory)
    append_at(app.spec, ("initContainers",), init)


def add_sidecar(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add a sidecar before or after the other init containers."""
    del ctx
    inits = app.spec.setdefault("initContainers", [])
    container = objects.container("sidecar", cpu_milli=50, memory_mib=64, restartPolicy="Always")
    inits.insert(0 if variant % 2 else len(inits), container)


def add_overhead(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    del variant, ctx
    app.spec |= {"runtimeClassName": SANDBOX, "overhead": OVERHEAD}


def use_limits_only(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Replace requests with limits, for all resources or for memory only."""
    del ctx
    requests = app.main_container["resources"]["requests"]
    if variant % 2:
        app.main_container["resources"] = {"limits": requests}
    else:
        app.main_container["resources"] = {
            "limits": {"memory": requests["memory"]},
            "requests": {"cpu": requests["cpu"]},
        }


def add_extended_resource(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Request one or two units of an extended resource."""
    del ctx
    requirements = app.main_container["resources"]
    count = str(1 + variant % 2)
    for part in ("limits", "requests"):
        requirements[part] = {**requirements.get(part, {}), DEVICE: count}


def add_pod_resources(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Set pod-level requests to 1 or 1.5 times those of the containers."""
    del ctx
    needed = max_requests(app.spec, with_overhead=False)
    cpu, memory = needed[CPU], needed[MEMORY] // MIB
    if variant % 2:
        cpu, memory = cpu * 3 // 2, memory * 3 // 2
    app.spec["resources"] = {"requests": objects.resource_list(cpu, memory)}


def add_priority(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    del ctx
    name = sorted(PRIORITIES)[variant % len(PRIORITIES)]
    value, policy = PRIORITIES[name]
    app.spec |= {"priorityClassName": name, "priority": value, "preemptionPolicy": policy}


def add_do_not_evict(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    del variant, ctx
    app.annotations = {**app.annotations, names.DO_NOT_EVICT: TRUE}


def add_scheduling_gate(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    del variant, ctx
    append_at(app.spec, ("schedulingGates",), {"name": "example.com/quota"})


def _leave_unchanged(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    del app, variant, ctx


POD_MUTATORS: dict[ClusterFeature, Mutator] = {
    ClusterFeature.INIT_CONTAINER: add_init_container,
    ClusterFeature.SIDECAR: add_sidecar,
    ClusterFeature.OVERHEAD: add_overhead,
    ClusterFeature.LIMITS_ONLY: use_limits_only,
    ClusterFeature.EXTENDED_RESOURCE: add_extended_resource,
    ClusterFeature.POD_RESOURCES: add_pod_resources,
    ClusterFeature.PRIORITY: add_priority,
    ClusterFeature.PDB: _leave_unchanged,
    ClusterFeature.DO_NOT_EVICT: add_do_not_evict,
    ClusterFeature.BARE_POD: _leave_unchanged,
    ClusterFeature.SCHEDULING_GATE: add_scheduling_gate,
}


def max_requests(spec: JSON, *, with_overhead: bool = True) -> dict[str, int]:
    """Return an upper bound on a pod's requests under any way of computing them.

    All sidecars are counted alongside the containers and alongside each init container. Pod-level
    requests count if they are larger.
    """
    inits = spec.get("initContainers", ())
    sidecars = resources.total(
        _container_requests(init) for init in inits if "restartPolicy" in init
    )
    running = resources.total(map(_container_requests, spec["containers"]))
    starting = resources.max_resources(
        *(_container_requests(init) for init in inits if "restartPolicy" not in init)
    )
    pod_level = resources.parse_resources(spec.get("resources", {}).get("requests", {}))
    combined = resources.add(resources.max_resources(running, starting), sidecars)
    needed = resources.max_resources(combined, pod_level)
    if with_overhead:
        return resources.add(needed, resources.parse_resources(spec.get("overhead", {})))
    return needed


def _container_requests(container: JSON) -> dict[str, int]:
    """Return the container's requests; a missing request defaults to the limit."""
    requirements = container.get("resources", {})
    return resources.parse_resources(
        {**requirements.get("limits", {}), **requirements.get("requests", {})}
    )


# Supporting objects.


def build_priority_and_runtime_classes() -> list[Manifest]:
    class_manifests = []
    for name, (value, policy) in PRIORITIES.items():
        ref, body = objects.stored_object(kinds.PRIORITY_CLASSES, name)
        class_manifests.append((ref, {**body, "value": value, "preemptionPolicy": policy}))
    ref, body = objects.stored_object(PASSIVE_KINDS["RuntimeClass"], SANDBOX)
    class_manifests.append((ref, {**body, "handler": SANDBOX, "overhead": {"podFixed": OVERHEAD}}))
    return class_manifests


def build_pdb(app: GeneratedApp, variant: int, running: int) -> Manifest:
    """Build one of ten PDB variants: most allow one disruption, two allow none."""
    rules: dict[int, JSON] = {
        1: {"minAvailable": "50%"},
        4: {"minAvailable": 1},
        5: {"maxUnavailable": "34%"},
        8: {"maxUnavailable": 0},
        9: {"minAvailable": "100%"},
    }
    rule = rules.get(variant % 10, {"maxUnavailable": 1})
    ref, template = pdb(app.name, app.namespace, app.name, **rule)
    _, body = objects.stored_object(kinds.PDBS, app.name, template["spec"], app.namespace)
    desired_healthy = app.pods - _max_unavailable(rule, app.pods)
    status = {
        "currentHealthy": running,
        "desiredHealthy": desired_healthy,
        "expectedPods": app.pods,
        "disruptionsAllowed": max(running - desired_healthy, 0),
        "observedGeneration": 1,
    }
    return ref, {**body, "status": status}


def _max_unavailable(rule: JSON, pods: int) -> int:
    """Return how many pods the PDB rule lets be unavailable. Percentages round up, as in
    Kubernetes.
    """
    ((field, value),) = rule.items()
    count = -(-int(value[:-1]) * pods // 100) if isinstance(value, str) else int(value)
    return max(pods - count, 0) if field == "minAvailable" else min(count, pods)


REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
ABSENT_LABEL = "example.com/retired"
"""A label that no node has."""
HOST_PORTS = (
    {"hostPort": 9100, "protocol": "TCP"},
    {"hostPort": 9100, "protocol": "UDP"},
    {"hostPort": 9100, "protocol": "TCP", "hostIP": "127.0.0.1"},
    {"hostPort": 9101, "protocol": "TCP"},
    {"hostPort": 9100, "protocol": "TCP", "hostIP": "10.0.0.1"},
)


def add_node_selector(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    zone = {names.ZONE: ctx.zones[variant % len(ctx.zones)]}
    pool = {POOL: POOLS[variant % len(POOLS)]}
    on_demand = {names.CAPACITY_TYPE: names.ON_DEMAND}
    selectors = (zone, pool, on_demand, {names.ARCH: "amd64"}, {**zone, **pool})
    app.spec.setdefault("nodeSelector", {}).update(selectors[variant % len(selectors)])


def add_node_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    terms = [{"matchExpressions": expressions} for expressions in _node_terms(variant, ctx)]
    node_affinity = app.spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    node_affinity.setdefault(REQUIRED, {}).setdefault("nodeSelectorTerms", []).extend(terms)


def add_preferred_node_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    for weight, expressions in enumerate(_node_terms(variant, ctx), start=1):
        preferred_term = {"weight": 40 * weight, "preference": {"matchExpressions": expressions}}
        append_at(app.spec, ("affinity", "nodeAffinity", PREFERRED), preferred_term)


def _node_terms(variant: int, ctx: GenerationContext) -> list[list[JSON]]:
    """Return one of eight variants: each operator, two ORed terms, two ANDed expressions."""
    first, *other_zones = ctx.zones
    variants: list[list[list[JSON]]] = [
        [[expression(names.ZONE, "In", first, other_zones[0])]],
        [[expression(names.ZONE, "NotIn", first)]],
        [[expression(POOL, "Exists")]],
        [[expression(ABSENT_LABEL, "DoesNotExist")]],
        [[expression(names.INSTANCE_CPU, "Gt", "3")]],
        [[expression(names.INSTANCE_CPU, "Lt", "9")]],
        [
            [expression(names.ZONE, "In", first)],
            [expression(names.CAPACITY_TYPE, "In", names.SPOT)],
        ],
        [[expression(names.ARCH, "In", "amd64"), expression(names.ZONE, "NotIn", other_zones[-1])]],
    ]
    return variants[variant % len(variants)]


def pin_to_node(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Pin to one node by label or field, or exclude that node."""
    name = ctx.nodes[variant // 3 % len(ctx.nodes)].name
    if variant % 3 == 0:
        app.spec.setdefault("nodeSelector", {})[names.HOSTNAME] = name
        return
    operator = ("In", "NotIn")[variant % 3 - 1]
    node_affinity = app.spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    terms = node_affinity.setdefault(REQUIRED, {}).setdefault("nodeSelectorTerms", [])
    terms.append({"matchFields": [expression(FIELD_NAME, operator, name)]})


def add_toleration(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Tolerate one of the node taints, in one of five forms."""
    del ctx
    taint = nodes.TAINTS[variant % len(nodes.TAINTS)]
    key, effect = {"key": taint["key"]}, {"effect": taint["effect"]}
    value = {"value": taint["value"]} if "value" in taint else {}
    variants: tuple[JSON, ...] = (
        {**key, "operator": "Equal", **value, **effect},
        {**key, "operator": "Exists", **effect},
        {**key, "operator": "Exists"},
        {"operator": "Exists"},
        {**key, **value},
    )
    append_at(app.spec, ("tolerations",), variants[variant // len(nodes.TAINTS) % len(variants)])


def add_host_port(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add one of several host ports, some of which conflict."""
    del ctx
    port = HOST_PORTS[variant % len(HOST_PORTS)]
    append_at(app.main_container, ("ports",), {"containerPort": 8080, **port})


NODE_MUTATORS: dict[ClusterFeature, Mutator] = {
    ClusterFeature.NODE_SELECTOR: add_node_selector,
    ClusterFeature.NODE_AFFINITY: add_node_affinity,
    ClusterFeature.NODE_PREFERENCE: add_preferred_node_affinity,
    ClusterFeature.PINNED: pin_to_node,
    ClusterFeature.TOLERATION: add_toleration,
    ClusterFeature.HOST_PORT: add_host_port,
}


POD_AFFINITY = "podAffinity"
POD_ANTI_AFFINITY = "podAntiAffinity"
TEMPLATE_HASH = "pod-template-hash"


def _add_spread(
    app: GeneratedApp, key: str, action: str = "DoNotSchedule", **fields: object
) -> None:
    """Add a topology spread constraint, or update the one with the same key and action, because the
    API rejects duplicates.
    """
    constraints = app.spec.setdefault("topologySpreadConstraints", [])
    for constraint in constraints:
        if (constraint["topologyKey"], constraint["whenUnsatisfiable"]) == (key, action):
            constraint.update(fields)
            return
    body = {
        "topologyKey": key,
        "maxSkew": 1,
        "whenUnsatisfiable": action,
        "labelSelector": selector({APP: app.name}),
    }
    constraints.append({**body, **fields})


def add_zone_spread(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Spread over zones; every fourth variant has maxSkew 2."""
    del ctx
    _add_spread(app, names.ZONE, maxSkew=2 if variant % 4 == 3 else 1)  # noqa: PLR2004


def add_preferred_spread(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Spread over zones or hosts with ScheduleAnyway."""
    del ctx
    _add_spread(app, (names.ZONE, names.HOSTNAME)[variant % 2], "ScheduleAnyway")


def add_host_spread(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Spread over hosts. Every fourth variant counts all pods with the same ``tier`` label, not
    only the app's own.
    """
    del ctx
    _add_spread(app, names.HOSTNAME, maxSkew=1 + variant % 2)
    if variant % 4 == 3:  # noqa: PLR2004
        _add_spread(app, names.HOSTNAME, labelSelector=selector({TIER: app.labels[TIER]}))


def add_min_domains(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Set minDomains to the number of zones, or to one more."""
    min_domains = len(ctx.zones) + variant % 2
    _add_spread(app, names.ZONE, minDomains=min_domains)


def add_spread_label_keys(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Spread each revision separately."""
    del ctx
    _add_spread(app, (names.ZONE, names.HOSTNAME)[variant % 2], matchLabelKeys=[TEMPLATE_HASH])


def add_spread_policies(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Cycle through the combinations of nodeAffinityPolicy and nodeTaintsPolicy."""
    del ctx
    values = ("Honor", "Ignore")
    _add_spread(
        app,
        names.ZONE,
        nodeAffinityPolicy=values[variant % 2],
        nodeTaintsPolicy=values[variant // 2 % 2],
    )


def _add_required_term(app: GeneratedApp, affinity_type: str, term: JSON) -> None:
    append_at(app.spec, ("affinity", affinity_type, REQUIRED), term)


def _add_preferred_term(app: GeneratedApp, kind: str, weight: int, term: JSON) -> None:
    append_at(app.spec, ("affinity", kind, PREFERRED), {"weight": weight, "podAffinityTerm": term})


def _pod_term(key: str, labels: dict[str, str] | None = None, *expressions: JSON) -> JSON:
    return {"topologyKey": key, "labelSelector": selector(labels, *expressions)}


def _term_for_app(app: GeneratedApp, other: GeneratedApp, key: str) -> JSON:
    """Build a term that selects another app, naming its namespace if that differs."""
    term = _pod_term(key, {APP: other.name})
    is_same_namespace = other.namespace == app.namespace
    return term if is_same_namespace else {**term, "namespaces": [other.namespace]}


def add_self_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Require all pods in one zone, or sometimes on one host if conflicts are allowed."""
    is_hard = ctx.profile.allows_conflicts and variant % 4 == 3  # noqa: PLR2004
    key = names.HOSTNAME if is_hard else names.ZONE
    _add_required_term(app, POD_AFFINITY, _pod_term(key, {APP: app.name}))


def add_affinity_to_other(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Require another app's zone, or its host if the profile allows conflicts."""
    other = ctx.other_app(app, variant)
    key = names.HOSTNAME if ctx.profile.allows_conflicts and variant % 2 else names.ZONE
    _add_required_term(app, POD_AFFINITY, _term_for_app(app, other, key))


def add_preferred_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    other = ctx.other_app(app, variant)
    _add_preferred_term(app, POD_AFFINITY, 50, _term_for_app(app, other, names.ZONE))


def add_host_anti_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Require one pod per host; every third variant uses matchExpressions."""
    del ctx
    term = _pod_term(names.HOSTNAME, {APP: app.name})
    if variant % 3 == 2:  # noqa: PLR2004
        term = _pod_term(names.HOSTNAME, None, expression(APP, "In", app.name))
    _add_required_term(app, POD_ANTI_AFFINITY, term)


def add_zone_anti_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    del variant, ctx
    _add_required_term(app, POD_ANTI_AFFINITY, _pod_term(names.ZONE, {APP: app.name}))


def add_anti_affinity_to_other(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Avoid the hosts or zones of another app, which has no such term itself."""
    other = ctx.other_app(app, variant)
    _add_required_term(
        app, POD_ANTI_AFFINITY, _term_for_app(app, other, (names.HOSTNAME, names.ZONE)[variant % 2])
    )


def add_preferred_anti_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Prefer one pod per host; every second variant also prefers one per zone."""
    del ctx
    _add_preferred_term(app, POD_ANTI_AFFINITY, 100, _pod_term(names.HOSTNAME, {APP: app.name}))
    if variant % 2:
        _add_preferred_term(app, POD_ANTI_AFFINITY, 10, _pod_term(names.ZONE, {APP: app.name}))


def add_term_namespaces(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add a term with ``namespaces``: affinity to an app in any namespace, or anti-affinity to the
    ``db`` pods of up to two namespaces.
    """
    if variant % 2:
        other = ctx.other_app(app, variant, same_namespace=False)
        term = {**_pod_term(names.ZONE, {APP: other.name}), "namespaces": [other.namespace]}
        _add_required_term(app, POD_AFFINITY, term)
        return
    first = ctx.namespaces[variant // 2 % len(ctx.namespaces)]
    namespaces = sorted({first, app.namespace})
    _add_required_term(
        app,
        POD_ANTI_AFFINITY,
        {**_pod_term(names.HOSTNAME, {TIER: "db"}), "namespaces": namespaces},
    )


def add_term_namespace_selector(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add a term whose ``namespaceSelector`` matches a ``team`` label or, in every third variant,
    all namespaces.
    """
    del ctx
    teams = selector({} if variant % 3 == 2 else {TEAM: ("north", "south")[variant % 2]})  # noqa: PLR2004
    tier_term = {**_pod_term(names.ZONE, {TIER: app.labels[TIER]}), "namespaceSelector": teams}
    if variant % 2:
        _add_required_term(app, POD_AFFINITY, tier_term)
    else:
        cache_term = {**_pod_term(names.HOSTNAME, {TIER: "cache"}), "namespaceSelector": teams}
        _add_required_term(app, POD_ANTI_AFFINITY, cache_term)


def add_term_label_keys(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add an affinity or anti-affinity term that ``matchLabelKeys`` limits to the pod's own
    revision.
    """
    del ctx
    kind, key = ((POD_ANTI_AFFINITY, names.HOSTNAME), (POD_AFFINITY, names.ZONE))[variant % 2]
    _add_required_term(
        app, kind, {**_pod_term(key, {APP: app.name}), "matchLabelKeys": [TEMPLATE_HASH]}
    )


def add_term_mismatch_keys(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Avoid hosts or zones that run other tenants."""
    del ctx
    app.labels.setdefault(TENANT, TENANTS[variant // 2 % len(TENANTS)])
    term = _pod_term((names.HOSTNAME, names.ZONE)[variant % 2], None, expression(TENANT, "Exists"))
    _add_required_term(app, POD_ANTI_AFFINITY, {**term, "mismatchLabelKeys": [TENANT]})


INTER_POD_MUTATORS: dict[ClusterFeature, Mutator] = {
    ClusterFeature.ZONE_SPREAD: add_zone_spread,
    ClusterFeature.ZONE_SPREAD_PREFERENCE: add_preferred_spread,
    ClusterFeature.HOST_SPREAD: add_host_spread,
    ClusterFeature.SPREAD_MIN_DOMAINS: add_min_domains,
    ClusterFeature.SPREAD_LABEL_KEYS: add_spread_label_keys,
    ClusterFeature.SPREAD_POLICIES: add_spread_policies,
    ClusterFeature.AFFINITY: add_self_affinity,
    ClusterFeature.AFFINITY_OTHER: add_affinity_to_other,
    ClusterFeature.AFFINITY_PREFERENCE: add_preferred_affinity,
    ClusterFeature.ANTI_AFFINITY: add_host_anti_affinity,
    ClusterFeature.ANTI_AFFINITY_ZONE: add_zone_anti_affinity,
    ClusterFeature.ANTI_AFFINITY_OTHER: add_anti_affinity_to_other,
    ClusterFeature.ANTI_AFFINITY_PREFERENCE: add_preferred_anti_affinity,
    ClusterFeature.TERM_NAMESPACES: add_term_namespaces,
    ClusterFeature.TERM_NAMESPACE_SELECTOR: add_term_namespace_selector,
    ClusterFeature.TERM_LABEL_KEYS: add_term_label_keys,
    ClusterFeature.TERM_MISMATCH_KEYS: add_term_mismatch_keys,
}
