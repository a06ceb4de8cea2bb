"""Inter-pod constraints."""

from __future__ import annotations

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.sim.clusters.apps import (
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
from unmoor.sim.clusters.bodies import expression, selector
from unmoor.sim.clusters.mix import ClusterFeature
from unmoor.sim.clusters.of_nodes import PREFERRED, REQUIRED

POD_AFFINITY = "podAffinity"
POD_ANTI_AFFINITY = "podAntiAffinity"
TEMPLATE_HASH = "pod-template-hash"


def _add_spread(
    app: GeneratedApp, key: str, when_unsatisfiable: str = "DoNotSchedule", **fields: object
) -> None:
    """Merge into an existing constraint: the API rejects duplicate (key, action) pairs."""
    constraints = app.spec.setdefault("topologySpreadConstraints", [])
    for constraint in constraints:
        if (constraint["topologyKey"], constraint["whenUnsatisfiable"]) == (
            key,
            when_unsatisfiable,
        ):
            constraint.update(fields)
            return
    body = {
        "topologyKey": key,
        "maxSkew": 1,
        "whenUnsatisfiable": when_unsatisfiable,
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
    """Spread over hosts; every fourth variant selects the whole tier."""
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


def _add_preferred_term(app: GeneratedApp, affinity_type: str, weight: int, term: JSON) -> None:
    append_at(
        app.spec,
        ("affinity", affinity_type, PREFERRED),
        {"weight": weight, "podAffinityTerm": term},
    )


def _pod_term(key: str, labels: dict[str, str] | None = None, *expressions: JSON) -> JSON:
    return {"topologyKey": key, "labelSelector": selector(labels, *expressions)}


def _term_for_app(app: GeneratedApp, other: GeneratedApp, key: str) -> JSON:
    """Build a term that selects another app, naming its namespace if that differs."""
    term = _pod_term(key, {APP: other.name})
    is_same_namespace = other.namespace == app.namespace
    return term if is_same_namespace else {**term, "namespaces": [other.namespace]}


def add_self_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Require all pods in one zone, or on one host if the profile allows conflicts."""
    is_hard = ctx.profile.allows_conflicts and variant % 4 == 3  # noqa: PLR2004
    key = names.HOSTNAME if is_hard else names.ZONE
    _add_required_term(app, POD_AFFINITY, _pod_term(key, {APP: app.name}))


def add_affinity_to_other(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Require another app's zone, or its host if the profile allows conflicts."""
    other = ctx.other_app(app, variant)
    key = names.HOSTNAME if ctx.profile.allows_conflicts and variant % 2 else names.ZONE
    _add_required_term(app, POD_AFFINITY, _term_for_app(app, other, key))


def add_preferred_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Prefer another app's zone."""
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
    """Require one pod per zone."""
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
    """Select an app in another namespace, or a tier in two namespaces."""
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
    """Select a team's namespaces; every third variant selects all namespaces."""
    del ctx
    teams = selector({} if variant % 3 == 2 else {TEAM: ("north", "south")[variant % 2]})  # noqa: PLR2004
    tier_term = {**_pod_term(names.ZONE, {TIER: app.labels[TIER]}), "namespaceSelector": teams}
    if variant % 2:
        _add_required_term(app, POD_AFFINITY, tier_term)
    else:
        cache_term = {**_pod_term(names.HOSTNAME, {TIER: "cache"}), "namespaceSelector": teams}
        _add_required_term(app, POD_ANTI_AFFINITY, cache_term)


def add_term_label_keys(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Select only the pod's own revision."""
    del ctx
    affinity_type, key = ((POD_ANTI_AFFINITY, names.HOSTNAME), (POD_AFFINITY, names.ZONE))[
        variant % 2
    ]
    _add_required_term(
        app, affinity_type, {**_pod_term(key, {APP: app.name}), "matchLabelKeys": [TEMPLATE_HASH]}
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
