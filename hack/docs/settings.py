"""Generates the reference pages of the settings and the timings."""

from collections.abc import Iterator
from fnmatch import fnmatchcase

from hack.docs.markup import code, plain, table
from unmoor.model.config.settings import SETTINGS, STARTUP_KEYS, Setting

MODES = {
    "beside": (
        "unmoor.expirationLeadTime",
        "unmoor.requireKarpenterLease",
        "timing.karpenter*",
        "timing.nodePoolHashDelay",
    ),
    "standalone": (
        "batch*",
        "unmoor.drainDeadline",
        "unmoor.instanceGCStartupRuns",
        "unmoor.shutdownPodHistoryLimit",
        "aws.clusterCABundle",
        "aws.clusterEndpoint",
        "aws.defaultInstanceProfile",
        "aws.interruptionQueueName",
        "aws.tags",
        "timing.*GC*",
        "timing.startupTaintTimeout",
        "timing.consistencyCheckInterval",
        "timing.driftCheckInterval",
        "timing.nominatedNodeCheckInterval",
        "timing.missingNodeTimeout",
        "timing.launchBackoff",
        "timing.maxLaunchBackoff",
        "timing.linkRetryInterval",
        "timing.instanceCheckInterval",
        "timing.instanceVisibilityTimeout",
        "timing.terminateRetryInterval",
        "timing.nodeTemplateRefreshInterval",
        "timing.discoveryTTL",
        "timing.interruption*",
        "timing.scheduledEventsPollInterval",
        "timing.provisioner*",
        "timing.failedSchedulingDedupeTTL",
    ),
    "standalone, rescue": (
        "unmoor.outOfService",
        "timing.power*",
        "timing.volumeDetachTimeout",
    ),
    "all": (
        "unmoor.paused",
        "unmoor.observe",
        "timing.watch*",
        "timing.maxWatchBackoff",
        "timing.heartbeatTimeout",
        "timing.eventDedupeTTL",
        "timing.logDedupeTTL",
        "timing.leaseDuration",
        "timing.leaseRenewTimeout",
        "timing.leaseRetryInterval",
    ),
}
"""Patterns of keys, by the modes that read them. Any other key applies beside and standalone."""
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
    "unmoor.lastReplicaWait": "give slow pods more time before their last ready replica is evicted",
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
    yield "A change applies without a restart. [Intervals and timeouts](timings.md) have their"
    yield "own page, and the [keys of earlier releases](compatibility.md) keep working."
    for title, prefixes in (("General", ("batch", "featureGates.", "unmoor.")), ("AWS", ("aws.",))):
        yield from ("", f"## {title}")
        yield from table(
            ("key", "default", "mode", "description", "unit"),
            ((*build_row(s), infer_unit(s)) for s in SETTINGS if s.key.startswith(prefixes)),
        )


def render_timings() -> Iterator[str]:
    """These [settings](settings.md) are durations. You should rarely need to change one."""
    yield from table(
        ("key", "default", "mode", "description"),
        (build_row(setting) for setting in SETTINGS if setting.key.startswith("timing.")),
    )


def build_row(setting: Setting) -> tuple[str, ...]:
    key = setting.key
    description = plain(setting.description) + ("; read at startup" if key in STARTUP_KEYS else "")
    return code(key), code(setting.default_text()), find_modes(key), description


def find_modes(key: str) -> str:
    for modes, patterns in MODES.items():
        if any(fnmatchcase(key, pattern) for pattern in patterns):
            return modes
    return "beside, standalone"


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
        case "off":
            return "number, or off"
        case _ if setting.attribute.endswith("_percent") or setting.key.endswith("Ratio"):
            return "fraction"
        case _ if setting.attribute.endswith("_usd_per_h"):
            return "number"
        case _ if setting.attribute.endswith("_enabled"):
            return "true, false, or unset"
        case _:
            return "text"
