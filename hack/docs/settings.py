"""Generates the reference pages of the settings and the timings."""

from collections.abc import Iterator
from fnmatch import fnmatchcase

from hack.docs.markup import code, plain, table
from unmoor.model.config import parsers, scopes
from unmoor.model.config.settings import SETTINGS, STARTUP_KEYS, Setting

TOPICS = {
    "Pausing and observing": ("unmoor.paused", "unmoor.observe", "unmoor.applyOnly"),
    "Limits and circuit breakers": (
        "unmoor.maxConcurrentCommands",
        "unmoor.maxDisruptedNodes*",
        "unmoor.maxNotReadyRatio",
        "unmoor.maxConsecutiveFailures",
        "unmoor.startupDelay",
        "unmoor.alert*",
        "unmoor.requireKarpenterLease",
    ),
    "Workloads and drains": (
        "unmoor.surge",
        "unmoor.lastReplicaWait",
        "unmoor.loadBalancerWait",
        "unmoor.runningJobs",
        "unmoor.maxWait*",
        "unmoor.deadlineDeletesPods",
        "unmoor.webhookCordonWait",
        "unmoor.allowPending",
        "unmoor.returningPodsThreshold",
        "unmoor.drainDeadline",
    ),
    "Consolidation": (
        "unmoor.evictionCost",
        "unmoor.nodeCost",
        "unmoor.spotToSpot",
        "unmoor.commitments",
        "unmoor.repack*",
        "unmoor.minSavingsRatio",
        "unmoor.balanced",
        "unmoor.consolidationOrder",
        "unmoor.*Cooldown*",
    ),
    "Drift and expiration": (
        "featureGates.driftEnabled",
        "unmoor.drift*",
        "unmoor.maxDriftedRatio",
        "unmoor.expiration*",
    ),
    "Scheduling": (
        "unmoor.softTaints",
        "unmoor.preferencePolicy",
        "unmoor.equivalentSchedulers",
        "unmoor.schedulerScoring",
        "unmoor.simulateDrains",
        "batch*",
    ),
    "Node shutdowns": ("unmoor.outOfService", "unmoor.shutdownPodHistoryLimit"),
    "Cleanup": ("unmoor.disruptionHistoryLimit", "unmoor.instanceGCStartupRuns"),
    "AWS": ("aws.*",),
}
"""Patterns of keys, by the heading under which they are listed, in the order of their rows."""
COMMON_SETTINGS = {
    "unmoor.evictionCost": "choose between fewer evictions and a lower bill",
    "unmoor.nodeCost": "choose between fewer nodes and cheaper instances",
    "unmoor.surge": "keep every single replica up while it moves",
    "unmoor.paused": "stop all new commands, for example during an incident",
    "unmoor.observe": "try a method before it may remove nodes",
    "unmoor.applyOnly": "review every command before it runs",
    "unmoor.maxDisruptedNodes": "limit disruption across all pools",
    "unmoor.runningJobs": "wait for every Job, or for none",
    "unmoor.spotToSpot": "replace spot nodes with cheaper spot nodes",
    "unmoor.loadBalancerWait": "let a load balancer deregister a node before its drain",
    "unmoor.driftBakeTime": "test a new image for longer before the rollout goes on",
    "unmoor.expirationLeadTime": "replace nodes earlier, before Karpenter expires them",
    "unmoor.equivalentSchedulers": "let unmoor move the pods of another scheduler",
}
"""The settings that users need most, each with the reason for changing it."""


def render_settings() -> Iterator[str]:
    """Most clusters need no settings, because the NodePools say what may be disrupted. To change
    one, [put it into the chart's values](../adopt/install.md#settings), which it writes to the
    ConfigMap `karpenter-global-settings`. Write durations as in `1h30m`, `2d` or `30 min`.
    """
    by_key = {setting.key: setting for setting in SETTINGS}
    yield from ("", "## The settings that you are most likely to need")
    yield from table(
        ("to", "set", "default"),
        (
            (purpose, code(key), code(by_key[key].default_text()))
            for key, purpose in COMMON_SETTINGS.items()
        ),
    )
    yield ""
    yield "A change applies without a restart. A setting applies beside Karpenter and in standalone"
    yield "mode, unless its row names other modes. [Intervals and timeouts](timings.md) have their"
    yield "own page."
    for title, patterns in TOPICS.items():
        keys = (key for pattern in patterns for key in by_key if fnmatchcase(key, pattern))
        yield from ("", f"## {title}")
        yield from table(
            ("key", "default", "description", "unit"),
            ((*build_row(by_key[key]), infer_unit(by_key[key])) for key in keys),
        )


def render_timings() -> Iterator[str]:
    """These [settings](settings.md) are durations. You should rarely need to change one. Each
    applies beside Karpenter and in standalone mode, unless its row names other modes.
    """
    yield from table(
        ("key", "default", "description"),
        (build_row(setting) for setting in SETTINGS if setting.key.startswith("timing.")),
    )


def build_row(setting: Setting) -> tuple[str, ...]:
    key = setting.key
    description = plain(setting.description) + ("; read at startup" if key in STARTUP_KEYS else "")
    if (modes := scopes.get_setting_modes(key)) != scopes.DISRUPTING:
        description += f" ({scopes.describe_modes(modes)})"
    return code(key), code(setting.default_text()), description


def infer_unit(setting: Setting) -> str:
    value = setting.default_text()
    if setting.attribute.endswith("_s"):
        return "duration"
    match value:
        case "true" | "false":
            return "true, false"
        case "{}":
            return "JSON object"
        case _ if value.isdecimal():
            return "count"
        case "off" if setting.parse is parsers.parse_node_limit:
            return "number, percentage, or off"
        case "off":
            return "number, or off"
        case _ if setting.attribute.endswith(("_percent", "_jitter")) or setting.key.endswith(
            "Ratio"
        ):
            return "fraction"
        case _ if setting.attribute.endswith("_usd_per_h"):
            return "number"
        case _ if setting.attribute.endswith(("_enabled", "_canary")):
            return "true, false, or unset"
        case _:
            return "text"
