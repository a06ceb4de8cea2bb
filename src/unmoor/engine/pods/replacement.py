"""Predicts the pod that a controller creates in place of an evicted one.

The replacement comes from the owner's template, which can differ from the running pod: the pod was
resized in place, or the template changed without a rollout. Admission then adds what the template
lacks, such as sidecars, default requests, overhead and selectors, and only the running pod shows
that. So the prediction has the larger of each request and the required constraints of both. A pod
that was resized up keeps its size, since an autoscaler may give the replacement that size too.

The exception is a request that admission is known to have lowered, since it lowers that of the
replacement too.

That is known from a VerticalPodAutoscaler's annotation ``vpaUpdates``, or if the pod comes from the
current template and its spec has never changed. A pod is simulated as it is if it is below a
StatefulSet's ``partition``, has a custom owner, or its owner is not in the input. Changes to the
labels of a template are not simulated.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from operator import attrgetter

from msgspec.structs import replace

from unmoor.engine.pods.requests import is_resized, pod_requests
from unmoor.model import kinds, names, resources
from unmoor.model.core.node_selector import FIELD_NAME, NodeSelector, NodeSelectorTerm
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.pod_spec import (
    Affinity,
    Container,
    NodeAffinity,
    PodAffinity,
    PodAffinityTerm,
    ResourceRequirements,
    TopologySpreadConstraint,
)
from unmoor.model.core.workload import Job, ReplicaSet, StatefulSet
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import IN, NodeSelectorRequirement
from unmoor.model.resources import Quantities, parse_amount
from unmoor.model.state.device_claims import follow_pool, pin_instance_type
from unmoor.model.state.expected_devices import get_pool_devices
from unmoor.model.state.snapshot import View

Owner = ReplicaSet | StatefulSet | Job
OWNER_KINDS = {kind: kinds.KINDS[kind] for kind in ("ReplicaSet", "StatefulSet", "Job")}
"""The kinds whose pod templates are known."""
_get_name = attrgetter("name")
_DEFAULT_TOLERATION_KEYS = (names.NOT_READY, names.UNREACHABLE)
_VPA_RESOURCES = (resources.CPU, resources.MEMORY)
TEMPLATE_SIZE_REMEDY = "if new pods are as small as the running ones, lower the template's requests"


class PredictedPod(Pod):
    """A bound pod that already has the spec of its replacement, so its template does not apply."""


def get_owner(view: View, pod: Pod) -> Owner | None:
    """Return the built-in ReplicaSet, StatefulSet or Job that controls the pod, if it is known."""
    meta = pod.metadata
    ref = meta.controller
    if ref is None or (kind := OWNER_KINDS.get(ref.qualified_kind)) is None:
        return None
    owner: Owner | None = view.get(kind, ref.name, meta.namespace)
    return owner if owner is not None and owner.metadata.uid == ref.uid else None


def _get_template(owner: Owner | None, pod: Pod) -> PodSpec | None:
    if owner is None or owner.spec.template is None or not pod.spec.node_name:
        return None
    if type(pod) is PredictedPod:
        return None
    if isinstance(owner, StatefulSet) and owner.keeps_old_revision(pod.name):
        return None
    return owner.spec.template.spec


def describe_pinned_node(view: View, pod: Pod) -> str:
    """Return a message if the pod's replacement bypasses the scheduler, and "" otherwise."""
    owner = get_owner(view, pod)
    template = _get_template(owner, pod)
    if owner is None or template is None or not template.node_name:
        return ""
    return (
        f"the template of {type(owner).__name__} {'/'.join(owner.key)} binds every replacement "
        f"pod to node {template.node_name}; remove that field"
    )


def predict_replacement(view: View, pod: Pod) -> Pod:
    """Return a bound pod with the spec that its replacement is expected to have.

    The result keeps the pod's name and node. It is the same object if the pod is not bound, if the
    template is unknown, or if the template adds nothing, unless its devices call for a change.
    """
    pod = follow_pool(view, pod)
    pod = pin_instance_type(pod) if pod.spec.resource_claims else pod
    owner = get_owner(view, pod)
    template, spec = _get_template(owner, pod), pod.spec
    if owner is None or template is None:
        return pod
    is_current = not isinstance(owner, Job) and owner.is_current(pod)
    # A value that differs from an unchanged template was set by admission, and is set again.
    older, newer = (template, spec) if is_current else (spec, template)
    merged = replace(
        _predict_sizes(view, pod, owner, template),
        node_selector=older.node_selector | newer.node_selector,
        affinity=_merge_affinity(spec.affinity, template, is_current=is_current),
        topology_spread_constraints=_add_missing(
            spec.topology_spread_constraints,
            [spread for spread in template.topology_spread_constraints if spread.is_hard],
            _get_term_identity,
        ),
        volumes=_add_missing(spec.volumes, template.volumes, _get_name),
        resource_claims=_add_missing(
            spec.resource_claims, template.resource_claims, attrgetter("identity")
        ),
        scheduling_gates=_add_missing(spec.scheduling_gates, template.scheduling_gates, _get_name),
        scheduler_name=_merge_scheduler(spec, template),
        host_network=spec.host_network or template.host_network,
    )
    if isinstance(owner, StatefulSet) and owner.may_be_outdated(pod):
        merged = _with_template_tolerations(merged, template)
    return pod if merged == spec else replace(pod, spec=merged)


def is_same_for_replicas(view: View, pod: Pod) -> bool:
    """Check that the prediction for a pod depends neither on its name nor on which node it has."""
    is_replica = isinstance(get_owner(view, pod), ReplicaSet)
    return is_replica and bool(pod.node_name) and not view.all(kinds.DEVICE_CLASSES)


def get_admission_evidence(pod: Pod) -> tuple[bool, bool]:
    """Return whether the spec is known to be as it was admitted, and whether a VPA sized it.

    From Kubernetes 1.33 on, a pod's generation counts the changes of its spec, and its deletion.
    """
    is_unchanged = pod.metadata.generation == 1 + pod.is_deleting and not is_resized(pod)
    return is_unchanged, names.VPA_UPDATES in pod.metadata.annotations


def _predict_sizes(view: View, pod: Pod, owner: Owner, template: PodSpec) -> PodSpec:
    is_unchanged, is_autoscaled = get_admission_evidence(pod)
    is_current = isinstance(owner, Job) or owner.is_current(pod)
    if view.identity.keeps_pod_sizes or (is_unchanged and is_current):
        return pod.spec
    return merge_sizes(pod.spec, template, _VPA_RESOURCES if is_autoscaled else ())


def describe_template_size(view: View, pod: Pod) -> str:
    """Return a message if the pod is simulated with larger requests than it has, or ""."""
    owner = get_owner(view, pod)
    template = _get_template(owner, pod)
    if owner is None or template is None:
        return ""
    predicted = replace(pod, spec=_predict_sizes(view, pod, owner, template))
    try:
        own, new = (pod_requests(pod), pod_requests(predicted)) if predicted != pod else ({}, {})
    except QuantityError:
        return ""
    raised = [
        f"{name} {resources.humanize(name, size)} instead of "
        f"{resources.humanize(name, own.get(name, 0))}"
        for name, size in sorted(new.items())
        if size > own.get(name, 0)
    ]
    source = f"the template of {type(owner).__name__} {'/'.join(owner.key)}"
    return f"{source} decides the size of its replacement: {', '.join(raised)}" if raised else ""


def merge_sizes(spec: PodSpec, template: PodSpec, kept: Collection[str] = ()) -> PodSpec:
    """Return a running pod's spec with the containers of both, and the larger of each request.

    The running containers keep their own requests for the ``kept`` resources.
    """
    merged = replace(
        spec,
        containers=_merge_containers(spec.containers, template.containers, kept),
        init_containers=_merge_containers(spec.init_containers, template.init_containers, ()),
    )
    if merged.resources is None and template.resources is None:
        return merged
    return _merge_pod_resources(merged, template)


def predict_scheduler(view: View, pod: Pod) -> str:
    """Return the ``schedulerName`` of the pod's replacement, without predicting the rest."""
    return _merge_scheduler(pod.spec, _get_template(get_owner(view, pod), pod) or pod.spec)


def _merge_scheduler(running: PodSpec, template: PodSpec) -> str:
    is_default = template.scheduler_name in ("", names.DEFAULT_SCHEDULER)
    return running.scheduler_name if is_default else template.scheduler_name


def _get_term_identity(term: PodAffinityTerm | TopologySpreadConstraint) -> object:
    """Ignore a selector into which the API server merges the pod's own label values."""
    is_merged = term.match_label_keys or getattr(term, "mismatch_label_keys", ())
    return replace(term, label_selector=None) if is_merged else term


def _add_missing[T](
    items: tuple[T, ...], others: tuple[T, ...] | list[T], identify: Callable[[T], object]
) -> tuple[T, ...]:
    if not others or items == others:
        return items
    known = [*map(identify, items)]
    return items + tuple(other for other in others if identify(other) not in known)


def _merge_containers(
    running: tuple[Container, ...], template: tuple[Container, ...], kept: Collection[str]
) -> tuple[Container, ...]:
    """Pair containers by name, and keep those that only one side has."""
    if running == template or not template:
        return running
    if len(running) == len(template) == 1:  # It may have been renamed.
        return (_merge_container(running[0], template[0], kept),)
    by_name = {container.name: container for container in template}
    merged = [
        _merge_container(c, by_name.pop(c.name), kept) if c.name in by_name else c for c in running
    ]
    added = (replace(c, image="", image_pull_policy="") for c in by_name.values())
    return (*merged, *(c for c in added if c != Container(name=c.name)))


def _merge_container(running: Container, template: Container, kept: Collection[str]) -> Container:
    if running == template:
        return running
    declared, wanted = running.resources, template.resources
    raised = _find_larger(declared.limits | declared.requests, wanted.limits | wanted.requests)
    raised = {n: size for n, size in raised.items() if n not in kept or n not in declared.requests}
    return replace(
        running,
        resources=replace(declared, requests=declared.requests | raised),
        ports=_add_missing(
            running.ports, template.ports, lambda p: (p.host_port, p.container_port)
        ),
        restart_policy=running.restart_policy or template.restart_policy,
    )


def _find_larger(current: Quantities, wanted: Quantities) -> dict[str, str | int | float]:
    """Return the wanted quantities that exceed the current ones, or that cannot be compared."""
    larger = dict(wanted)
    for name, value in wanted.items():
        with suppress(QuantityError):
            old = current.get(name, 0)
            if old == value or parse_amount(name, value) <= parse_amount(name, old):
                del larger[name]
    return larger


def _merge_pod_resources(merged: PodSpec, template: PodSpec) -> PodSpec:
    """Raise the pod-level requests, which replace the sum of the containers' requests."""
    specs = (merged, template, replace(merged, resources=None))
    try:
        sizes = [pod_requests(Pod(spec=replace(spec, overhead={}))) for spec in specs]
    except QuantityError:
        return merged
    raised = {
        n: size for n, size in resources.max_resources(*sizes).items() if size > sizes[0].get(n, 0)
    }
    if not raised:
        return merged
    declared = merged.resources or ResourceRequirements()
    requests = {**declared.requests, **resources.render(raised)}
    return replace(merged, resources=replace(declared, requests=requests))


def _with_template_tolerations(spec: PodSpec, template: PodSpec) -> PodSpec:
    """Use the template's tolerations, plus those that Kubernetes' own admission plugins add."""
    added = {*_DEFAULT_TOLERATION_KEYS, *_list_resource_names(spec)}
    kept = tuple(t for t in spec.tolerations if t in template.tolerations or t.key in added)
    return replace(spec, tolerations=_add_missing(kept, template.tolerations, lambda t: t))


def _merge_affinity(
    running: Affinity | None, template: PodSpec, *, is_current: bool
) -> Affinity | None:
    """Add the template's required terms. Its ``nodeName`` becomes a node affinity term."""
    if not template.node_name and (template.affinity is None or template.affinity == running):
        return running
    before, wanted = running or Affinity(), template.affinity or Affinity()
    nodes = before.node_affinity or NodeAffinity()
    required = wanted.node_affinity.required if wanted.node_affinity else None
    if template.node_name:
        name = NodeSelectorRequirement(key=FIELD_NAME, operator=IN, values=(template.node_name,))
        pinned = NodeSelector(node_selector_terms=(NodeSelectorTerm(match_fields=(name,)),))
        nodes = replace(nodes, required=pinned)
    elif required is not None and not (is_current and nodes.required):
        nodes = replace(nodes, required=_merge_node_terms(nodes.required, required))
    merged = Affinity(
        node_affinity=nodes if nodes.required else before.node_affinity,
        pod_affinity=_merge_pod_terms(before.pod_affinity, wanted.pod_affinity),
        pod_anti_affinity=_merge_pod_terms(before.pod_anti_affinity, wanted.pod_anti_affinity),
    )
    return running if merged == before else merged


def _merge_node_terms(running: NodeSelector | None, template: NodeSelector) -> NodeSelector:
    """Require the template's terms, and the running pod's expressions on other labels."""
    if running is None:
        return template
    old_terms, new_terms = running.node_selector_terms, template.node_selector_terms
    if all(any(_includes(old, new) for new in new_terms) for old in old_terms):
        return running
    # Admission may have added expressions to the running pod, and would add them to its replacement
    # too. On a label that the template names, the template wins.
    keys = {e.key for new in new_terms for e in new.match_expressions}
    terms: list[NodeSelectorTerm] = []
    for old in old_terms:
        kept = tuple(e for e in old.match_expressions if e.key not in keys)
        combined = [replace(n, match_expressions=n.match_expressions + kept) for n in new_terms]
        terms += [term for term in combined if term not in terms]
    return NodeSelector(node_selector_terms=tuple(terms))


def _includes(term: NodeSelectorTerm, part: NodeSelectorTerm) -> bool:
    present = term.match_expressions + term.match_fields
    return all(e in present for e in part.match_expressions + part.match_fields)


def _merge_pod_terms(
    running: PodAffinity | None, template: PodAffinity | None
) -> PodAffinity | None:
    if template is None or not template.required:
        return running
    before = running or PodAffinity()
    return replace(
        before, required=_add_missing(before.required, template.required, _get_term_identity)
    )


def _list_resource_names(spec: PodSpec) -> Iterator[str]:
    for container in spec.containers + spec.init_containers:
        yield from container.resources.requests
        yield from container.resources.limits


def get_template_resource_names(view: View) -> set[str]:
    """Return the resources that replacement pods may request, even if no pod does yet."""
    templates = {
        id(template): template
        for kind in OWNER_KINDS.values()
        for owner in view.all(kind).values()
        if (template := owner.spec.template) is not None
    }
    found = {name for own in templates.values() for name in _list_resource_names(own.spec)}
    if not view.all(kinds.DEVICE_CLASSES):
        return found
    # While a pool changes between a device plugin and DRA, ``follow_pool`` changes the resource.
    for devices in get_pool_devices(view).values():
        if devices.extended:
            found.update(devices.extended, *view.device_index.requests.values())
    return found


def are_templates_unchanged(current: View, previous: View) -> bool:
    """Check that the pods which both views have would get the same replacements."""
    if _list_extended(current) != _list_extended(previous):
        return False
    if current.identity.keeps_pod_sizes != previous.identity.keeps_pod_sizes:
        return False
    for kind in OWNER_KINDS.values():
        before, after = previous.all(kind), current.all(kind)
        changed = current.changed_since(previous, kind)
        for key in (*before, *after) if changed is None else changed:
            old, new = before.get(key), after.get(key)
            if _get_prediction_inputs(old) != _get_prediction_inputs(new) and any(
                previous.pods_owned_by(owner.uid) and current.pods_owned_by(owner.uid)
                for owner in filter(None, (old, new))
            ):
                return False
    return True


def _list_extended(view: View) -> list[object]:
    """Return what ``follow_pool`` depends on."""
    pools = get_pool_devices(view).items() if view.all(kinds.DEVICE_CLASSES) else ()
    extended = [(name, devices.extended) for name, devices in pools if devices.extended]
    return [extended, view.device_index.requests] if extended else []


def _get_prediction_inputs(owner: Owner | None) -> tuple[object, ...]:
    if owner is None or owner.spec.template is None:
        return ()
    if isinstance(owner, StatefulSet):
        revisions = (owner.status.current_revision, owner.status.update_revision)
        return (owner.uid, replace(owner.spec, replicas=None), revisions)
    return (owner.uid, owner.spec.template)
