"""Generates every object of a cluster from a profile.

The steps are: size the nodes and workloads, assign constraints, fill the cluster, and scale down to
the profile's utilisation. Referenced objects are emitted first, except that pods precede their
owners; otherwise a live controller would create pods with the same names. The output depends only
on the profile, the instance types and the bundled data.
"""

from collections.abc import Iterable, Iterator

from unmoor.model import kinds
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import JSON
from unmoor.model.resources import CPU, MEMORY
from unmoor.sim.clusters import constraints, daemonsets, nodes, objects, sizes, volumes, workloads
from unmoor.sim.clusters.placement import GeneratedPlacement, PodPlacer, place_pods
from unmoor.sim.clusters.profile import DEFAULT_NODE_COUNT, ClusterFeature, ClusterProfile
from unmoor.sim.clusters.sizes import MIB, PodSize
from unmoor.sim.clusters.workloads import GeneratedApp, GenerationContext
from unmoor.sim.fixtures import Manifest

MUTATORS = {
    **constraints.NODE_MUTATORS,
    **constraints.INTER_POD_MUTATORS,
    **constraints.POD_MUTATORS,
    **volumes.VOLUME_MUTATORS,
}
"""The function that applies each workload feature. Node features are in ``nodes``."""
PEAK_UTILISATION = 0.85
"""The utilisation to which the cluster is filled before its workloads are scaled down."""
MAX_PEAK_FACTOR = 4.0
"""Caps the ratio of peak replicas to final replicas."""
SUFFIX_CHARS = 5

type WorkloadSizes = list[tuple[PodSize, int]]
"""(pod size, replicas) of each app."""


def generate(profile: ClusterProfile, types: Iterable[InstanceType]) -> tuple[Manifest, ...]:
    """Return every object of the cluster, in an order in which they can be created.

    A subset of ``types`` is used. Raises ValueError if none is suitable.
    """
    node_generator = nodes.NodeGenerator(profile, types)
    cluster_nodes, all_apps = _size_cluster(profile, node_generator)
    node_generator.assign_features(cluster_nodes)
    ctx = GenerationContext(
        profile=profile,
        apps=all_apps,
        nodes=cluster_nodes,
        zones=node_generator.zones,
        namespaces=workloads.namespace_names(profile, len(all_apps)),
    )
    workloads.assign_features(ctx, MUTATORS)
    placer = PodPlacer(all_apps, cluster_nodes, node_generator.zones, profile.rng("places"))
    daemon_sets = daemonsets.build_daemon_sets(profile)
    daemon_nodes = {
        ref.name: [
            c.node.name
            for c in placer.capacities
            if placer.place_daemon_pod(c, daemonsets.pod_spec_for_node(body, c.node.name))
        ]
        for ref, body in daemon_sets
    }
    placements = place_pods(profile, placer)
    generated = [*_build_cluster_objects(ctx), *nodes.build_node_pools(profile)]
    for node in cluster_nodes:
        generated += nodes.build_node_objects(node, profile, node_generator.instance_types)
    generated += nodes.build_in_flight_node_claims(profile, len(cluster_nodes), node_generator)
    for ref, body in daemon_sets:
        generated += (daemonsets.build_pod(body, name) for name in daemon_nodes[ref.name])
        generated.append((ref, daemonsets.with_status(body, len(daemon_nodes[ref.name]))))
    pdb_variant = profile.rng("budgets").randrange(10)
    for app, app_placements in zip(all_apps, placements, strict=True):
        generated += _build_app_objects(app, app_placements, ctx)
        if ClusterFeature.PDB in app.features:
            running = sum(bool(placement.node) for placement in app_placements)
            generated.append(constraints.build_pdb(app, pdb_variant, running))
            pdb_variant += 1
    return tuple(generated)


# Sizing.


def _size_cluster(
    profile: ClusterProfile, generator: nodes.NodeGenerator
) -> tuple[list[nodes.GeneratedNode], list[GeneratedApp]]:
    """Draw nodes and apps. If the profile gives only the node count or only the pod count, derive
    the other.
    """
    sampler = sizes.WorkloadSampler(
        profile, sizes.max_pod_size(generator.instance_types, profile.largest)
    )
    count = profile.nodes or (0 if profile.pods else DEFAULT_NODE_COUNT)
    drawn = [generator.next_node() for _ in range(count)]
    app_sizes = _draw_sizes(profile, sampler, _total_allocatable(drawn))
    if not count:
        while not drawn or _utilisation(app_sizes, _total_allocatable(drawn)) > profile.utilisation:
            drawn.append(generator.next_node())
    elif (
        profile.pods
        and (factor := profile.utilisation / _utilisation(app_sizes, _total_allocatable(drawn))) < 1
    ):
        app_sizes = [(size.scaled(factor), pods) for size, pods in app_sizes]
    namespaces = workloads.namespace_names(profile, len(app_sizes))
    all_apps = [
        workloads.generate_app(profile, index, namespaces, size, pods)
        for index, (size, pods) in enumerate(app_sizes)
    ]
    peak_factor = min(
        max(PEAK_UTILISATION / _utilisation(app_sizes, _total_allocatable(drawn)), 1.0),
        MAX_PEAK_FACTOR,
    )
    for app in all_apps:
        app.peak_pods = int(app.pods * peak_factor)
    return drawn, all_apps


def _draw_sizes(
    profile: ClusterProfile, sampler: sizes.WorkloadSampler, allocatable: PodSize
) -> WorkloadSizes:
    """Draw (size, replicas) pairs until the pod count or the utilisation is reached."""
    app_sizes: WorkloadSizes = []
    pods, cpu_milli, memory_mib = 0, 0, 0
    while True:
        used = (
            max(cpu_milli / allocatable.cpu_milli, memory_mib / allocatable.memory_mib)
            if allocatable.cpu_milli
            else 0.0
        )
        if pods >= profile.pods if profile.pods else used >= profile.utilisation:
            return app_sizes
        size, count = sampler.next_size(), sampler.next_replicas()
        count = min(count, profile.pods - pods) if profile.pods else count
        app_sizes.append((size, count))
        pods += count
        cpu_milli += count * size.cpu_milli
        memory_mib += count * size.memory_mib


def _total_allocatable(cluster_nodes: list[nodes.GeneratedNode]) -> PodSize:
    return PodSize(
        sum(node.allocatable[CPU] for node in cluster_nodes),
        sum(node.allocatable[MEMORY] for node in cluster_nodes) // MIB,
    )


def _utilisation(app_sizes: WorkloadSizes, allocatable: PodSize) -> float:
    cpu_milli = sum(size.cpu_milli * pods for size, pods in app_sizes)
    memory_mib = sum(size.memory_mib * pods for size, pods in app_sizes)
    return max(cpu_milli / allocatable.cpu_milli, memory_mib / allocatable.memory_mib)


# Objects.


def _build_cluster_objects(ctx: GenerationContext) -> Iterator[Manifest]:
    """Yield the objects that others refer to."""
    for name in ctx.namespaces:
        yield objects.stored_object(kinds.NAMESPACES, name, labels=workloads.namespace_labels(name))
    yield from constraints.build_priority_and_runtime_classes()
    yield from volumes.build_storage_classes(ctx.zones)


def _build_app_objects(
    app: GeneratedApp, placements: list[GeneratedPlacement], ctx: GenerationContext
) -> Iterator[Manifest]:
    """Yield an app's claims, volumes, pods and owner."""
    owner_manifest = (
        _build_owner(app, sum(bool(p.node) for p in placements)) if app.owner_kind else None
    )
    owner = owner_manifest[1] if owner_manifest is not None else None
    zones = {node.name: node.zone for node in ctx.nodes} if app.volumes else {}
    rng = ctx.profile.rng(f"pod names/{app.index}")
    for p in placements:
        random_suffix = "".join(rng.choices(workloads.HASH_ALPHABET, k=SUFFIX_CHARS))
        ref, pod = _build_pod(app, p, owner, random_suffix)
        if app.volumes:
            home_zone = volumes.bound_volume_zone(app, p.ordinal, ctx.zones)
            yield from volumes.build_claims(app, pod, zones.get(p.node, ""), home_zone)
        yield ref, pod
    if owner_manifest is not None:
        yield owner_manifest


def _build_pod(
    app: GeneratedApp, placement: GeneratedPlacement, owner: JSON | None, random_suffix: str
) -> Manifest:
    spec, labels = app.spec, app.labels
    suffix = str(placement.ordinal)
    base = app.name
    if owner is not None and owner["kind"] == "ReplicaSet":
        base, suffix = owner["metadata"]["name"], random_suffix
    name = f"{base}-{suffix}"
    if app.volumes:
        spec = {**spec, "volumes": volumes.pod_volumes(app, name)}
    if owner is not None and owner["kind"] == "StatefulSet":
        labels = {**labels, "statefulset.kubernetes.io/pod-name": name}
    return objects.pod(
        name,
        app.namespace,
        spec,
        node=placement.node,
        labels=labels,
        annotations=app.annotations,
        ownerReferences=[objects.owner_reference(owner)] if owner is not None else [],
    )


def _build_owner(app: GeneratedApp, running: int) -> Manifest:
    resource = kinds.KINDS[app.owner_kind]
    is_ordered = resource is kinds.STATEFUL_SETS
    meta = {"labels": app.labels}
    if app.annotations:
        meta["annotations"] = app.annotations
    match_labels = (
        {workloads.APP: app.name}
        if is_ordered
        else {key: app.labels[key] for key in (workloads.APP, "pod-template-hash")}
    )
    spec: JSON = {
        "replicas": app.pods,
        "selector": objects.selector(match_labels),
        "template": {"metadata": meta, "spec": _template_spec(app)},
    }
    name = app.name
    if is_ordered:
        spec |= {"serviceName": app.name, "podManagementPolicy": "Parallel"}
        spec["volumeClaimTemplates"] = volumes.claim_templates(app)
    else:
        name = f"{app.name}-{app.hash}"
    ref, body = objects.stored_object(resource, name, spec, app.namespace, labels=app.labels)
    status = {
        "replicas": app.pods,
        "readyReplicas": running,
        "availableReplicas": running,
        "observedGeneration": 1,
    }
    # The API server omits zero counts.
    return ref, {**body, "status": {key: count for key, count in status.items() if count}}


def _template_spec(app: GeneratedApp) -> JSON:
    """Strip the fields that admission adds to a pod."""
    return {
        k: v for k, v in app.spec.items() if k not in {"priority", "preemptionPolicy", "overhead"}
    }
