"""Workloads under construction, and the assignment of features to them.

A workload, or app, starts with only a name, namespace, labels, size and replica count.
``assign_features`` then adds each feature to the fraction of apps that the profile specifies.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.sim.clusters import objects
from unmoor.sim.clusters.nodes import GeneratedNode
from unmoor.sim.clusters.profile import CONFLICTS, NODE_FEATURES, ClusterFeature, ClusterProfile
from unmoor.sim.clusters.sizes import PodSize

TIERS = ("web", "api", "db", "cache")
TENANTS = ("red", "blue")
APPS_PER_NAMESPACE = 8
MAX_NAMESPACES = 60
HASH_CHARS = 10
HASH_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
APP = "app"
TIER = "tier"
TENANT = "tenant"
TEAM = "team"


class AppVolume(msgspec.Struct, frozen=True):
    """A volume of each pod of an app. ``feature`` gives the state of its claim."""

    name: str
    feature: ClusterFeature
    storage_class: str


class GeneratedApp(msgspec.Struct, kw_only=True):
    """A workload under construction. ``spec`` is its pod spec, which mutators change.

    ``pods`` is the final replica count and ``peak_pods`` the count before the scale-down.
    """

    index: int
    name: str
    namespace: str
    labels: dict[str, str]
    size: PodSize
    pods: int
    peak_pods: int = 0
    spec: JSON
    annotations: dict[str, str] = {}
    features: tuple[ClusterFeature, ...] = ()
    volumes: tuple[AppVolume, ...] = ()
    hash: str

    @property
    def main_container(self) -> JSON:
        container: JSON = self.spec["containers"][0]
        return container

    @property
    def owner_kind(self) -> str:
        """The kind of the pods' controller, or "" for bare pods."""
        if ClusterFeature.BARE_POD in self.features:
            return ""
        has_claims = any(v.feature is not ClusterFeature.VOLUME_EPHEMERAL for v in self.volumes)
        return "StatefulSet" if has_claims else "ReplicaSet"

    @property
    def is_always_pending(self) -> bool:
        """Return whether its pods are gated or wait for a volume that is never provisioned."""
        return bool(
            {ClusterFeature.SCHEDULING_GATE, ClusterFeature.VOLUME_IMMEDIATE} & {*self.features}
        )


class GenerationContext(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster that an app's constraints can refer to."""

    profile: ClusterProfile
    apps: Sequence[GeneratedApp]
    nodes: Sequence[GeneratedNode]
    zones: tuple[str, ...]
    namespaces: tuple[str, ...]

    def other_app(
        self, app: GeneratedApp, variant: int, *, same_namespace: bool = True
    ) -> GeneratedApp:
        """Return another app, preferably in the same namespace; ``app`` if there is none."""
        others = [
            other
            for other in self.apps
            if other is not app and (not same_namespace or other.namespace == app.namespace)
        ]
        if not others and same_namespace:
            return self.other_app(app, variant, same_namespace=False)
        return others[variant % len(others)] if others else app


type Mutator = Callable[[GeneratedApp, int, GenerationContext], None]
"""Adds a feature to an app. The integer selects a variant of the feature; it starts at a random
value and goes up by one for each app.
"""


def generate_app(
    profile: ClusterProfile, index: int, namespaces: Sequence[str], size: PodSize, pods: int
) -> GeneratedApp:
    """Return an app without features, determined by the seed and its index."""
    rng = profile.rng(f"app/{index}")
    tier = TIERS[index % len(TIERS)]
    name = f"{tier}-{index:04d}"
    template_hash = "".join(rng.choices(HASH_ALPHABET, k=HASH_CHARS))
    labels = {APP: name, TIER: tier, "pod-template-hash": template_hash}
    if index % 3 == 0:
        labels[TENANT] = TENANTS[index // 3 % len(TENANTS)]
    container = objects.container("main", cpu_milli=size.cpu_milli, memory_mib=size.memory_mib)
    return GeneratedApp(
        index=index,
        name=name,
        namespace=rng.choice(namespaces),
        labels=labels,
        size=size,
        pods=pods,
        spec={"containers": [container]},
        hash=template_hash,
    )


def namespace_names(profile: ClusterProfile, app_count: int) -> tuple[str, ...]:
    count = profile.namespaces or min(max(app_count // APPS_PER_NAMESPACE, 1), MAX_NAMESPACES)
    return tuple(f"team-{index:02d}" for index in range(count))


def namespace_labels(name: str) -> dict[str, str]:
    """Return a namespace's labels. The ``team`` label alternates between two values."""
    index = int(name.rpartition("-")[2])
    return {"kubernetes.io/metadata.name": name, TEAM: ("north", "south")[index % 2]}


def assign_features(ctx: GenerationContext, mutators: Mapping[ClusterFeature, Mutator]) -> None:
    """Apply each workload feature to its share of the apps."""
    for feature in ClusterFeature:
        if feature in NODE_FEATURES:
            continue
        rng = ctx.profile.rng(feature)
        count = ctx.profile.feature_count(feature, len(ctx.apps))
        if not count:
            continue
        start = rng.randrange(1000)
        order = rng.sample(ctx.apps, len(ctx.apps))
        if not ctx.profile.allows_conflicts:
            order.sort(key=lambda app: any(c in app.features for c in CONFLICTS.get(feature, ())))
        for variant, app in enumerate(order[:count], start=start):
            app.features = (*app.features, feature)
            mutators[feature](app, variant, ctx)


def append_at(spec: JSON, path: tuple[str, ...], item: Any) -> None:
    """Append to a nested list in a spec, creating the path if needed."""
    parent = spec
    for step in path[:-1]:
        parent = parent.setdefault(step, {})
    parent.setdefault(path[-1], []).append(item)
