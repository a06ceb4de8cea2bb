"""Turns CapacityBuffers into virtual pods, which exist only in scheduling simulations.

A buffer's pods have a namespace that no real pod can have. They therefore never satisfy a real
pod's affinity or count in its topology spread, although they have the labels of their template.

The pod comes from the buffer's ``podTemplateRef`` or ``scalableRef``. Their number is
``status.replicas``, or 0 while ReadyForProvisioning is false. If the status does not describe the
current spec yet, the number is computed from the spec. unmoor neither refills a buffer nor writes
its status.
"""

from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.pods.requests import pod_requests
from unmoor.model import kinds, resources
from unmoor.model.capacity_buffer import (
    ACTIVE_CAPACITY,
    READY_FOR_PROVISIONING,
    CapacityBuffer,
    ScalableRef,
)
from unmoor.model.core.meta import Key, ObjectMeta, OwnerReference, find_condition, with_meta
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.pod_spec import PodAffinity, PodAffinityTerm
from unmoor.model.core.workload import (
    Deployment,
    PodTemplate,
    ReplicaSet,
    StatefulSet,
    TemplateMeta,
    WorkloadSpec,
)
from unmoor.model.kinds import ALL_BUFFERS, CAPACITY_BUFFERS, POD_TEMPLATES, Resource
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import parse_int
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

MAX_PODS_PER_BUFFER = 10_000
_NAMESPACE_SUFFIX = f"/{CAPACITY_BUFFERS.kind}"
_REVISION = "deployment.kubernetes.io/revision"
_SCALABLE_KINDS = (kinds.DEPLOYMENTS.kind, kinds.STATEFUL_SETS.kind, kinds.REPLICA_SETS.kind)


class Buffers(NamedTuple):
    """The virtual pods of all buffers, and a message for each buffer that cannot be read."""

    pods: tuple[Pod, ...] = ()
    problems: tuple[str, ...] = ()


class _UnreadableError(Exception):
    """The field of a buffer that cannot be used, its value and the remedy."""


def is_virtual(pod: Key) -> bool:
    return pod[0].endswith(_NAMESPACE_SUFFIX)


def list_buffer_names(pods: Iterable[Key]) -> list[str]:
    """Return ``namespace/name`` of the buffers to which these virtual pods belong."""
    owners = ((ns.removesuffix(_NAMESPACE_SUFFIX), name.rpartition("#")[0]) for ns, name in pods)
    return sorted({"/".join(owner) for owner in owners})


def read_buffers(view: View) -> Buffers:
    if view.settings.karpenter.capacity_buffer is False:
        return Buffers((), ())
    pods: list[Pod] = []
    errors = view.decode_errors(CAPACITY_BUFFERS)
    problems = {key: f"{error}; correct or delete it" for key, error in errors.items()}
    for buffer in view.sorted(CAPACITY_BUFFERS):
        try:
            pods += _build_pods(view, buffer)
        except _UnreadableError as error:
            problems[buffer.key] = str(error)
    messages = (
        f"CapacityBuffer {'/'.join(key)} cannot be read: {problem}"
        if key != ALL_BUFFERS.key
        else f"CapacityBuffers cannot be listed: {errors[key]}"
        for key, problem in sorted(problems.items())
    )
    return Buffers(tuple(pods), tuple(messages))


def _build_pods(view: View, buffer: CapacityBuffer) -> list[Pod]:
    is_active = buffer.spec.provisioning_strategy in {"", ACTIVE_CAPACITY}
    if not is_active or (count := _get_reported_count(buffer)) == 0:
        return []
    template, replicas = _find_template(view, buffer)
    pod = _build_pod(buffer, template)
    try:
        requests = pod_requests(pod)
    except QuantityError as error:
        raise _UnreadableError(f"the requests of its pod template: {error}; correct them") from None
    if count is None:
        count = _compute_count(buffer, requests, replicas)
    numbers = range(min(count, MAX_PODS_PER_BUFFER))
    return [with_meta(pod, name=f"{buffer.name}#{n}", uid=f"{buffer.uid}#{n}") for n in numbers]


def _get_reported_count(buffer: CapacityBuffer) -> int | None:
    """Return the count that an autoscaler has reported for the present spec, if one has."""
    ready = find_condition(buffer.status.conditions, READY_FOR_PROVISIONING)
    if ready is not None and 0 < ready.observed_generation < buffer.metadata.generation:
        return None
    return 0 if ready is not None and ready.status == "False" else buffer.status.replicas


def _compute_count(buffer: CapacityBuffer, requests: resources.Resources, replicas: int) -> int:
    """Like Karpenter, take the larger of ``replicas`` and ``percentage``, within the limits."""
    spec = buffer.spec
    try:
        limits = resources.parse_resources(spec.limits)
    except QuantityError as error:
        raise _UnreadableError(f"spec.limits: {error}; correct it") from None
    caps = [limit // requests[name] for name, limit in limits.items() if requests.get(name)]
    counts = [] if spec.replicas is None else [spec.replicas]
    if spec.percentage is not None and spec.scalable_ref is not None:
        # Negating twice makes the integer division round up.
        counts.append(-(-replicas * spec.percentage // 100))
    return min([max(counts), *caps]) if counts else min(caps, default=0)


def _find_template(view: View, buffer: CapacityBuffer) -> tuple[PodTemplate, int]:
    """Return the buffer's pod template, and the replicas of the workload that it belongs to."""
    spec, namespace = buffer.spec, buffer.namespace
    if spec.pod_template_ref is not None:
        name = spec.pod_template_ref.name
        if (found := view.get(POD_TEMPLATES, name, namespace)) is None:
            raise _UnreadableError(
                f"its PodTemplate {truncate_text(name)!r} was not found; create it, add it to the "
                "input, or grant list and watch on podtemplates"
            )
        return found.template, 0
    if (ref := spec.scalable_ref) is None:
        raise _UnreadableError("it has neither spec.podTemplateRef nor spec.scalableRef; set one")
    if ref.kind not in _SCALABLE_KINDS or ref.api_group not in {"", kinds.DEPLOYMENTS.group}:
        kind = truncate_text(f"{ref.kind}.{ref.api_group}".rstrip("."))
        raise _UnreadableError(
            f"spec.scalableRef has the kind {kind!r}; use one of {', '.join(_SCALABLE_KINDS)}, or "
            "spec.podTemplateRef"
        )
    workload = _find_workload(view, namespace, ref)
    if workload is None or workload.template is None:
        raise _UnreadableError(
            f"its {ref.kind} {truncate_text(ref.name)!r} was not found; create it, add it to the "
            "input, or correct spec.scalableRef"
        )
    labels = workload.selector.match_labels if workload.selector else {}
    template = PodTemplate(metadata=TemplateMeta(labels=labels), spec=workload.template.spec)
    return template, workload.desired


def _find_workload(view: View, namespace: str, ref: ScalableRef) -> WorkloadSpec | None:
    """Without the permission to list Deployments, their ReplicaSets stand in for them."""
    resource: Resource[Deployment | StatefulSet | ReplicaSet] = kinds.KINDS[ref.kind]
    if (found := view.get(resource, ref.name, namespace)) is not None:
        return found.spec
    owned = [
        replica_set
        for replica_set in view.all(kinds.REPLICA_SETS).values()
        if replica_set.namespace == namespace
        and (owner := replica_set.metadata.controller) is not None
        and (owner.qualified_kind, owner.name) == (ref.kind, ref.name)
    ]
    if not owned:
        return None
    newest = max(
        owned, key=lambda rs: (parse_int(rs.metadata.annotations.get(_REVISION, "")) or 0, rs.name)
    )
    return replace(newest.spec, replicas=sum(replica_set.spec.desired for replica_set in owned))


def _build_pod(buffer: CapacityBuffer, template: PodTemplate) -> Pod:
    """Build a virtual pod from the fields that decide its size and placement.

    Volumes and resource claims are left out. They do not exist, and would make it unschedulable.
    """
    namespaces = (buffer.namespace, buffer.namespace + _NAMESPACE_SUFFIX)
    source, affinity = template.spec, template.spec.affinity
    if affinity is not None:
        affinity = replace(
            affinity,
            pod_affinity=_in_namespaces(affinity.pod_affinity, namespaces),
            pod_anti_affinity=_in_namespaces(affinity.pod_anti_affinity, namespaces),
        )
    spec = PodSpec(
        containers=source.containers,
        init_containers=source.init_containers,
        resources=source.resources,
        overhead=source.overhead,
        tolerations=source.tolerations,
        node_selector=source.node_selector,
        affinity=affinity,
        topology_spread_constraints=source.topology_spread_constraints,
        host_network=source.host_network,
    )
    owner = OwnerReference(CAPACITY_BUFFERS.kind, buffer.name, buffer.uid, controller=True)
    labels = template.metadata.labels
    metadata = ObjectMeta(namespace=namespaces[1], labels=labels, owner_references=(owner,))
    return Pod(metadata=metadata, spec=spec)


def _in_namespaces(side: PodAffinity | None, namespaces: tuple[str, str]) -> PodAffinity | None:
    """Make the required terms on the buffer's namespace select its real and its virtual pods."""

    def widen(term: PodAffinityTerm) -> PodAffinityTerm:
        is_implicit = not term.namespaces and term.namespace_selector is None
        if not is_implicit and namespaces[0] not in term.namespaces:
            return term
        return replace(term, namespaces=tuple(dict.fromkeys((*term.namespaces, *namespaces))))

    return side and replace(side, required=tuple(map(widen, side.required)))
