"""A pod's parsed requests and constraints, after some number of its preferences are dropped.

That number is the relaxation level. A preference is treated as required until it is dropped. An
unschedulable pod drops one at a time, in this order: preferred pod affinity, then preferred pod
anti-affinity, each by descending weight; preferred node affinity, of which only the heaviest term
applies at a time; ScheduleAnyway spread constraints in spec order; finally it tolerates
PreferNoSchedule taints. With the preference policy Ignore, only that last one is ever in effect.

For new nodes, the node selector, node affinity terms and volume topologies are multiplied out into
alternative requirement sets, which are tried in order. Existing nodes are matched against the terms
directly, as in kube-scheduler.

Invalid input is reported in ``PodInfo.problems``; nothing here raises.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import product

import msgspec

from unmoor.engine.pods import volumes
from unmoor.engine.pods.affinity_terms import (
    AffinityTerm,
    PodSelector,
    build_spread_selector,
    build_term,
    build_terms,
)
from unmoor.engine.pods.exclusive_resources import ExclusiveResource, get_exclusive_resources
from unmoor.engine.pods.replacement import describe_pinned_node, predict_replacement
from unmoor.engine.pods.requests import (
    RequestsCache,
    check_int32_fields,
    check_int32_ports,
    pod_requests,
)
from unmoor.engine.pods.volumes import VolumeRequirement
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.model.core import pod_spec, taint
from unmoor.model.core.node_selector import FIELD_NAME, NodeSelectorTerm
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.pod_spec import Affinity, NodeAffinity, PodAffinity, TopologySpreadConstraint
from unmoor.model.core.taint import Toleration
from unmoor.model.formatting import join_limited
from unmoor.model.label_aliases import (
    NO_ALIASES,
    LabelAliases,
    expand,
    translate,
    translate_topology_key,
)
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import (
    IN,
    NOT_IN,
    NodeSelectorRequirement,
    Requirement,
    RequirementError,
    Requirements,
)
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View

MAX_ALTERNATIVES = 64
"""A pod whose node affinity and volumes give more requirement sets is rejected as invalid."""


def build_alternatives(
    selector: Mapping[str, str],
    terms: tuple[NodeSelectorTerm, ...] | None,
    preference: NodeSelectorTerm | None,
    needs: Iterable[VolumeRequirement],
    aliases: LabelAliases = NO_ALIASES,
) -> tuple[tuple[Requirements, ...], tuple[FilterFailure, ...]]:
    """Return the alternative requirement sets, or the failure if none is valid."""
    always = [
        req
        for key, value in selector.items()
        for req in _parse(NodeSelectorRequirement(key=key, operator=IN, values=(value,)), aliases)
    ]
    # A node must match one term of the node affinity and one term of each volume's topology. Every
    # combination of those terms is an alternative.
    choices = [
        (None,) if terms is None else terms,
        *(topology for need in needs for topology in need.topologies),
    ]
    count = 1
    for choice in choices:
        count *= len(choice)
    if count > MAX_ALTERNATIVES:
        message = (
            f"terms and volumes give {count} combinations, more than {MAX_ALTERNATIVES}: use fewer "
            "terms"
        )
        return (), (FilterFailure(Constraint.INVALID, "node affinity", message),)
    alternatives, problem = [], ""
    for combination in product(*choices):
        parts = [term for term in (*combination, preference) if term is not None]
        try:
            requirements = [req for term in parts for req in _term_requirements(term, aliases)]
        except RequirementError as error:
            problem = problem or str(error)
            continue
        alternatives.append(Requirements.all_of((*always, *requirements)))
    if alternatives:
        return tuple(alternatives), ()
    return (), (FilterFailure(Constraint.NODE_AFFINITY, "node affinity", problem or "no terms"),)


def _term_requirements(term: NodeSelectorTerm, aliases: LabelAliases) -> list[Requirement]:
    """Convert a node selector term to requirements for a new node.

    Raises RequirementError if the term is invalid, empty, or selects a node by name. A term that
    only excludes a node name is fine, since a new node has another name.
    """
    if not term.match_expressions and not term.match_fields:
        raise RequirementError("an empty term matches no node")
    if not all(_excludes_one_node(field) for field in term.match_fields):
        raise RequirementError("a term that selects a node by name cannot match a new node")
    return [req for expression in term.match_expressions for req in _parse(expression, aliases)]


def _parse(expression: NodeSelectorRequirement, aliases: LabelAliases) -> list[Requirement]:
    translated = translate(expression, aliases)
    return expand(
        Requirement.parse(translated.key, translated.operator, translated.values), aliases
    )


def _excludes_one_node(field: NodeSelectorRequirement) -> bool:
    return (field.key, field.operator, len(field.values)) == (FIELD_NAME, NOT_IN, 1)


MAX_TERMS = 64
"""The most node selector terms, pod affinity terms or spread constraints of one pod."""
SIZE_FIELDS = ("containers", "init_containers", "overhead", "resources")
"""The pod spec fields that make up its size. Pods equal in all others share a base PodInfo."""
_NO_SIZE = {name: getattr(PodSpec(), name) for name in SIZE_FIELDS}
_TOLERATE_SOFT_TAINTS = Toleration(operator=taint.EXISTS, effect=taint.PREFER_NO_SCHEDULE)


class SpreadConstraint(msgspec.Struct, frozen=True, gc=False):
    """A topology spread constraint that is in effect.

    ``honors_affinity`` and ``honors_taints`` are its node inclusion policies.
    """

    key: str
    pod_selector: PodSelector
    max_skew: int
    min_domains: int
    is_hard: bool
    honors_affinity: bool
    honors_taints: bool

    def counts(self, pod: Pod) -> bool:
        """Check whether a placed pod is counted. Terminating pods are not.

        An empty selector counts every pod of the namespace, as from Kubernetes 1.38. Earlier
        versions count none, so they allow every placement that this one allows.
        """
        return not pod.is_deleting and self.pod_selector.matches_pod(pod)


class PodInfo(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """A pod's requests and constraints at one relaxation level.

    A new node must satisfy one of the requirement sets in ``alternatives``. If there are none,
    ``new_node_failures`` tells why. ``strict_alternatives`` leave out ``preferred_term``.
    ``spread_alternatives`` also leave out volumes, as kube-scheduler does when it selects nodes for
    spreading. An existing node must match one of ``required_terms``, the required node affinity,
    unless that is None. ``preferred_term`` is the preferred node affinity term in effect.
    ``pod_affinity`` has groups of terms, and a single pod must match all terms of a group.
    ``relaxed`` describes the dropped preferences.
    """

    pod: Pod
    relaxation: int
    requests: Resources
    tolerations: tuple[Toleration, ...]
    alternatives: tuple[Requirements, ...] = ()
    new_node_failures: tuple[FilterFailure, ...] = ()
    strict_alternatives: tuple[Requirements, ...] = ()
    spread_alternatives: tuple[Requirements, ...] = ()
    required_terms: tuple[NodeSelectorTerm, ...] | None = None
    preferred_term: NodeSelectorTerm | None = None
    spreads: tuple[SpreadConstraint, ...] = ()
    pod_affinity: tuple[tuple[AffinityTerm, ...], ...] = ()
    pod_anti_affinity: tuple[AffinityTerm, ...] = ()
    exclusive_resources: tuple[ExclusiveResource, ...] = ()
    volumes: tuple[VolumeRequirement, ...] = ()
    problems: tuple[FilterFailure, ...] = ()
    relaxed: tuple[str, ...] = ()


def build_pod_info(
    pod: Pod, view: View, relaxation: int = 0, *, has_soft_taints: bool = False
) -> PodInfo:
    """Build the PodInfo of ``pod`` with ``relaxation`` preferences dropped.

    At ``max_relaxation(pod)`` only required constraints remain. ``has_soft_taints`` means that some
    node or template has a PreferNoSchedule taint, which adds one level. A bound pod is only ever
    scheduled after its eviction, so the result describes its replacement.
    """
    pod = predict_replacement(view, pod)
    return with_size(build_base_info(pod, view, relaxation, has_soft_taints=has_soft_taints), pod)


def build_required_pod_info(pod: Pod, view: View) -> PodInfo:
    """Return the pod's PodInfo with all preferences dropped."""
    return build_pod_info(
        pod, view, max_relaxation(pod, has_soft_taints=True), has_soft_taints=True
    )


def with_size(base_info: PodInfo, pod: Pod, cache: RequestsCache | None = None) -> PodInfo:
    """Add the requests and exclusive resources of ``pod`` to a base PodInfo."""
    problems = (*base_info.problems, *check_int32_ports(pod))
    try:
        requests: Resources = pod_requests(pod) if cache is None else cache.get(pod)
    except QuantityError as error:
        requests = {}
        problems = (*problems, FilterFailure(Constraint.INVALID, "resources", str(error)))
    return msgspec.structs.replace(
        base_info,
        pod=pod,
        requests=requests,
        exclusive_resources=get_exclusive_resources(pod),
        problems=problems,
    )


def build_base_info(
    pod: Pod, view: View, relaxation: int = 0, *, has_soft_taints: bool = False
) -> PodInfo:
    """Build a PodInfo without requests or exclusive resources, which ``with_size`` adds.

    Pods of different sizes share the result, so the pod's ``SIZE_FIELDS`` are cleared first.
    """
    pod = msgspec.structs.replace(pod, spec=msgspec.structs.replace(pod.spec, **_NO_SIZE))
    preferences = _list_preferences(pod, has_soft_taints=has_soft_taints)
    relaxed = preferences[: min(relaxation, len(preferences))]
    kept = preferences[len(relaxed) :]
    if view.settings.ignores_preferences:
        # The levels stay as they are, so that their number depends on the pod alone.
        relaxed, kept = tuple(item for item in relaxed if item.kind == _SOFT_TAINT), ()
    affinity = pod.spec.affinity or Affinity()
    node_affinity = affinity.node_affinity or NodeAffinity()
    spreads, problems = _build_spreads(pod, kept, view.label_aliases)
    pod_affinity, pod_anti_affinity = _build_affinity_terms(pod, view, affinity, kept)
    problems += _check_topology_keys((*pod_affinity, pod_anti_affinity))
    terms = None if node_affinity.required is None else node_affinity.required.node_selector_terms
    preference = _get_preferred_term(node_affinity, kept)
    needs = volumes.get_volume_requirements(pod, view)
    selector, aliases = pod.spec.node_selector, view.label_aliases
    alternatives, new_node_failures = build_alternatives(
        selector, terms, preference, needs, aliases
    )
    tolerates_soft_taints = any(item.kind == _SOFT_TAINT for item in relaxed)
    problems += _check_term_counts(pod, affinity, terms)
    return PodInfo(
        pod=pod,
        relaxation=relaxation,
        requests={},
        tolerations=(*pod.spec.tolerations, _TOLERATE_SOFT_TAINTS)
        if tolerates_soft_taints
        else pod.spec.tolerations,
        alternatives=alternatives,
        new_node_failures=new_node_failures,
        strict_alternatives=alternatives
        if preference is None
        else build_alternatives(selector, terms, None, needs, aliases)[0],
        spread_alternatives=alternatives
        if preference is None and not needs
        else build_alternatives(selector, terms, None, (), aliases)[0],
        required_terms=terms,
        preferred_term=preference,
        spreads=spreads,
        pod_affinity=pod_affinity,
        pod_anti_affinity=pod_anti_affinity,
        volumes=needs,
        problems=(
            *_check_gates(pod),
            *_check_pinned_node(pod, view),
            *_check_resource_claims(pod),
            *check_int32_fields(pod, affinity),
            *problems,
        ),
        relaxed=tuple(item.description for item in relaxed),
    )


def max_relaxation(pod: Pod, *, has_soft_taints: bool = False) -> int:
    """Return the number of preferences that the pod can relax."""
    return len(_list_preferences(pod, has_soft_taints=has_soft_taints))


_POD_AFFINITY = "affinity"
_POD_ANTI_AFFINITY = "anti-affinity"
_NODE_AFFINITY = "node"
_SPREAD = "spread"
_SOFT_TAINT = "taint"


class _Preference(msgspec.Struct, frozen=True):
    """A preference: its kind, its index in that list, and a description."""

    kind: str
    index: int
    description: str


def _list_preferences(pod: Pod, *, has_soft_taints: bool) -> tuple[_Preference, ...]:
    """Return the pod's preferences in relaxation order."""
    affinity = pod.spec.affinity or Affinity()
    preferences: list[_Preference] = []
    for kind, terms, label in (
        (_POD_AFFINITY, affinity.pod_affinity, "preferred pod affinity"),
        (_POD_ANTI_AFFINITY, affinity.pod_anti_affinity, "preferred pod anti-affinity"),
    ):
        preferred = terms.preferred if terms is not None else ()
        for index in _heaviest_first([term.weight for term in preferred]):
            key = preferred[index].pod_affinity_term.topology_key
            preferences.append(_Preference(kind, index, f"{label} on {key}"))
    node_affinity = affinity.node_affinity or NodeAffinity()
    for index in _heaviest_first([term.weight for term in node_affinity.preferred]):
        selector_term = node_affinity.preferred[index].preference
        expressions = join_limited(str(e) for e in selector_term.match_expressions)
        preferences.append(
            _Preference(_NODE_AFFINITY, index, f"preferred node affinity {expressions}")
        )
    for index, spread in enumerate(pod.spec.topology_spread_constraints):
        if not spread.is_hard:
            preferences.append(
                _Preference(_SPREAD, index, f"topology spread on {spread.topology_key}")
            )
    if has_soft_taints:
        preferences.append(_Preference(_SOFT_TAINT, 0, "avoidance of PreferNoSchedule taints"))
    return tuple(preferences)


def _get_preferred_term(
    node_affinity: NodeAffinity, kept: Iterable[_Preference]
) -> NodeSelectorTerm | None:
    """Return the heaviest term that is left, without its matchFields, which Karpenter ignores.

    A term that has nothing else requires nothing, and no lighter term takes its place.
    """
    index = next((item.index for item in kept if item.kind == _NODE_AFFINITY), None)
    if index is None:
        return None
    expressions = node_affinity.preferred[index].preference.match_expressions
    return NodeSelectorTerm(match_expressions=expressions) if expressions else None


def _heaviest_first(weights: list[int]) -> list[int]:
    return sorted(range(len(weights)), key=lambda index: (-weights[index], index))


def _build_spreads(
    pod: Pod, kept: Iterable[_Preference], aliases: LabelAliases
) -> tuple[tuple[SpreadConstraint, ...], list[FilterFailure]]:
    soft = {preference.index for preference in kept if preference.kind == _SPREAD}
    spreads, problems = [], []
    for index, constraint in enumerate(pod.spec.topology_spread_constraints):
        if not constraint.is_hard and index not in soft:
            continue
        if constraint.max_skew < 1 or not constraint.topology_key:
            field, message = (
                ("maxSkew", f"must be at least 1, got {constraint.max_skew}")
                if constraint.topology_key
                else ("topologyKey", "must be set to a node label")
            )
            field = f"spec.topologySpreadConstraints[{index}].{field}"
            problems.append(FilterFailure(Constraint.INVALID, field, message))
            continue
        spread = build_spread(pod, constraint)
        spreads.append(
            msgspec.structs.replace(spread, key=translate_topology_key(spread.key, aliases))
        )
    return tuple(spreads), problems


def build_spread(pod: Pod, constraint: TopologySpreadConstraint) -> SpreadConstraint:
    return SpreadConstraint(
        key=constraint.topology_key,
        pod_selector=build_spread_selector(pod, constraint),
        max_skew=constraint.max_skew,
        min_domains=max(constraint.min_domains or 1, 1),
        is_hard=constraint.is_hard,
        honors_affinity=constraint.node_affinity_policy != pod_spec.IGNORE,
        honors_taints=constraint.node_taints_policy == pod_spec.HONOR,
    )


def without_empty_spread_selectors(pod: Pod) -> Pod:
    """Return the pod as kube-scheduler sees it before 1.38, where an empty selector counts no pod.

    That is the same object unless it has such a selector.
    """

    def convert(spread: TopologySpreadConstraint) -> TopologySpreadConstraint:
        selector = build_spread_selector(pod, spread).selector
        is_empty = selector is not None and selector.is_empty
        return msgspec.structs.replace(spread, label_selector=None) if is_empty else spread

    spreads = tuple(map(convert, pod.spec.topology_spread_constraints))
    if spreads == pod.spec.topology_spread_constraints:
        return pod
    spec = msgspec.structs.replace(pod.spec, topology_spread_constraints=spreads)
    return msgspec.structs.replace(pod, spec=spec)


def _build_affinity_terms(
    pod: Pod, view: View, affinity: Affinity, kept: tuple[_Preference, ...]
) -> tuple[tuple[tuple[AffinityTerm, ...], ...], tuple[AffinityTerm, ...]]:
    pod_affinity = affinity.pod_affinity or PodAffinity()
    pod_anti_affinity = affinity.pod_anti_affinity or PodAffinity()
    required = [pod_affinity.required] if pod_affinity.required else []
    kept_affinity = sorted(p.index for p in kept if p.kind == _POD_AFFINITY)
    kept_anti_affinity = sorted(p.index for p in kept if p.kind == _POD_ANTI_AFFINITY)
    # As in kube-scheduler, one pod must match all required affinity terms together. Each preferred
    # term can be met by a different pod, so it is a group of its own.
    groups = (*required, *((pod_affinity.preferred[i].pod_affinity_term,) for i in kept_affinity))
    anti_terms = (
        *pod_anti_affinity.required,
        *(pod_anti_affinity.preferred[i].pod_affinity_term for i in kept_anti_affinity),
    )
    return (
        tuple(build_terms(pod, group, view) for group in groups),
        tuple(build_term(pod, term, view) for term in anti_terms),
    )


def _check_topology_keys(groups: Iterable[tuple[AffinityTerm, ...]]) -> Iterator[FilterFailure]:
    """Report affinity terms without a topologyKey, which a file may contain."""
    if any(not term.key for group in groups for term in group):
        message = "a pod affinity term has no topologyKey: set it to a node label"
        yield FilterFailure(Constraint.INVALID, "spec.affinity", message)


def required_anti_affinity(pod: Pod, view: View) -> tuple[AffinityTerm, ...]:
    """Return a pod's required anti-affinity terms, which also apply to incoming pods."""
    affinity = pod.spec.affinity
    anti = affinity.pod_anti_affinity if affinity is not None else None
    return () if anti is None else tuple(build_term(pod, term, view) for term in anti.required)


def _check_gates(pod: Pod) -> Iterator[FilterFailure]:
    for gate in pod.spec.scheduling_gates:
        message = "the pod's template has this gate" if pod.node_name else "the pod is gated"
        yield FilterFailure(Constraint.GATE, gate.name, message)


def _check_pinned_node(pod: Pod, view: View) -> Iterator[FilterFailure]:
    if message := describe_pinned_node(view, pod):
        yield FilterFailure(Constraint.NODE_AFFINITY, "spec.template.spec.nodeName", message)


def _check_resource_claims(pod: Pod) -> Iterator[FilterFailure]:
    for claim in pod.spec.resource_claims:
        if claim.problem:
            yield FilterFailure(Constraint.DEVICE, claim.name, str(claim.problem))


def _check_term_counts(
    pod: Pod, affinity: Affinity, terms: tuple[NodeSelectorTerm, ...] | None
) -> Iterator[FilterFailure]:
    pod_affinity, anti = affinity.pod_affinity, affinity.pod_anti_affinity
    counts = {
        "required node affinity terms": len(terms or ()),
        "pod affinity terms": len((*pod_affinity.required, *pod_affinity.preferred))
        if pod_affinity
        else 0,
        "pod anti-affinity terms": len((*anti.required, *anti.preferred)) if anti else 0,
        "topologySpreadConstraints": len(pod.spec.topology_spread_constraints),
    }
    for field, count in counts.items():
        if count > MAX_TERMS:
            message = f"the pod has {count} {field}, more than {MAX_TERMS}: use fewer"
            yield FilterFailure(Constraint.INVALID, field, message)
