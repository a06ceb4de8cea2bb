"""Functions that add one constraint to a generated workload.

They cover resource requests and priority, inter-pod constraints and node constraints. ``variant``
cycles through the forms of each. ``matchLabelKeys`` are left as written: API servers from 1.34
merge them into the selector on pod creation, with the same meaning.
"""

from __future__ import annotations

from unmoor.model import kinds, names, resources
from unmoor.model.base import JSON
from unmoor.model.names import TRUE
from unmoor.model.resources import CPU, MEMORY
from unmoor.sim.clusters import bodies
from unmoor.sim.clusters.apps import GeneratedApp, GenerationContext, Mutator, append_at
from unmoor.sim.clusters.bodies import MIB
from unmoor.sim.clusters.mix import ClusterFeature
from unmoor.sim.clusters.nodes import DEVICE
from unmoor.sim.manifests import Manifest, pdb
from unmoor.sim.stored import PASSIVE_KINDS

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
    init = bodies.container("init", cpu_milli=cpu, memory_mib=memory)
    append_at(app.spec, ("initContainers",), init)


def add_sidecar(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add a sidecar before or after the other init containers."""
    del ctx
    inits = app.spec.setdefault("initContainers", [])
    container = bodies.container("sidecar", cpu_milli=50, memory_mib=64, restartPolicy="Always")
    inits.insert(0 if variant % 2 else len(inits), container)


def add_overhead(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add a RuntimeClass and its overhead."""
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
    """Request one or two devices."""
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
    app.spec["resources"] = {"requests": bodies.resource_list(cpu, memory)}


def add_priority(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Set one of the PriorityClasses."""
    del ctx
    name = sorted(PRIORITIES)[variant % len(PRIORITIES)]
    value, policy = PRIORITIES[name]
    app.spec |= {"priorityClassName": name, "priority": value, "preemptionPolicy": policy}


def add_do_not_evict(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add the do-not-evict annotation."""
    del variant, ctx
    app.annotations = {**app.annotations, names.DO_NOT_EVICT: TRUE}


def add_scheduling_gate(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add a scheduling gate."""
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
    """A missing request defaults to the limit."""
    requirements = container.get("resources", {})
    return resources.parse_resources(
        {**requirements.get("limits", {}), **requirements.get("requests", {})}
    )


# Supporting objects.


def build_priority_and_runtime_classes() -> list[Manifest]:
    """Build the PriorityClasses and the RuntimeClass."""
    class_manifests = []
    for name, (value, policy) in PRIORITIES.items():
        ref, body = bodies.stored_object(kinds.PRIORITY_CLASSES, name)
        class_manifests.append((ref, {**body, "value": value, "preemptionPolicy": policy}))
    ref, body = bodies.stored_object(PASSIVE_KINDS["RuntimeClass"], SANDBOX)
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
    _, body = bodies.stored_object(kinds.PDBS, app.name, template["spec"], app.namespace)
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
    """Percentages round up, as in the disruption controller."""
    ((field, value),) = rule.items()
    count = -(-int(value[:-1]) * pods // 100) if isinstance(value, str) else int(value)
    return max(pods - count, 0) if field == "minAvailable" else min(count, pods)
