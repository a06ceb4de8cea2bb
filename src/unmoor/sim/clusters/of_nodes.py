"""Node constraints."""

from __future__ import annotations

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.node_selector import FIELD_NAME
from unmoor.sim.clusters import nodes
from unmoor.sim.clusters.apps import GeneratedApp, GenerationContext, Mutator, append_at
from unmoor.sim.clusters.bodies import expression
from unmoor.sim.clusters.mix import ClusterFeature
from unmoor.sim.clusters.nodes import POOL, POOLS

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
    """Add a node selector with one or two labels."""
    zone = {names.ZONE: ctx.zones[variant % len(ctx.zones)]}
    pool = {POOL: POOLS[variant % len(POOLS)]}
    on_demand = {names.CAPACITY_TYPE: names.ON_DEMAND}
    selectors = (zone, pool, on_demand, {names.ARCH: "amd64"}, {**zone, **pool})
    app.spec.setdefault("nodeSelector", {}).update(selectors[variant % len(selectors)])


def add_node_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add required node affinity."""
    terms = [{"matchExpressions": expressions} for expressions in _node_terms(variant, ctx)]
    node_affinity = app.spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    node_affinity.setdefault(REQUIRED, {}).setdefault("nodeSelectorTerms", []).extend(terms)


def add_preferred_node_affinity(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add preferred node affinity terms with different weights."""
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
