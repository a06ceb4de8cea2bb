"""The modes and the releases that read each setting. ``model/keys.py`` has the same for keys.

The reference pages list them, and reports name what the running controller does not read.
"""

import re
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase

from unmoor.model.formatting import join_with_and

ALL_MODES = BESIDE, STANDALONE, RESCUE, WEBHOOK = "beside", "standalone", "rescue", "webhook"
DISRUPTING = (BESIDE, STANDALONE)
"""The modes that run commands. They read whatever does not name its modes."""
SETTING_MODES: Mapping[tuple[str, ...], tuple[str, ...]] = {
    (BESIDE,): (
        "unmoor.expirationLeadTime",
        "unmoor.requireKarpenterLease",
        "timing.karpenter*",
        "timing.nodePoolHashDelay",
    ),
    (STANDALONE,): (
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
    (STANDALONE, RESCUE): (
        "unmoor.outOfService",
        "timing.power*",
        "timing.volumeDetachTimeout",
    ),
    (*DISRUPTING, RESCUE): ("aws.assumeRole*", "aws.clusterName"),
    (*DISRUPTING, WEBHOOK): (
        "unmoor.allowPending",
        "unmoor.expirationJitter",
        "unmoor.lastReplicaWait",
        "unmoor.loadBalancerWait",
        "unmoor.maxWait",
        "unmoor.returningPodsThreshold",
        "unmoor.surge",
        "unmoor.webhookCordonWait",
        "timing.*[dD]rain*",
        "timing.*[eE]viction*",
        "timing.cordonPropagationDelay",
        "timing.notFoundTTL",
        "timing.pendingPodRetryInterval",
        "timing.podListTTL",
        "timing.returningPodRetryInterval",
        "timing.stuckTerminatingTimeout",
        "timing.surgeTimeout",
        "timing.unreadyPodTimeout",
        "timing.unschedulableTimeout",
        "timing.workloadRecoveryTimeout",
    ),
    ALL_MODES: (
        "unmoor.paused",
        "unmoor.observe",
        "timing.resyncInterval",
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
"""Patterns of keys, by the modes that read them."""
UNVERSIONED = "0.8.0"
"""The last release whose controller does not publish its version."""
SETTING_RELEASES: Mapping[str, str] = {
    "unmoor.allowPending": "0.11.0",
    "unmoor.deadlineDeletesPods": "0.9.0",
    "unmoor.webhookCordonWait": "0.9.0",
}
"""The first release that reads each setting that is newer than ``UNVERSIONED``."""


def get_setting_modes(key: str) -> tuple[str, ...]:
    for modes, patterns in SETTING_MODES.items():
        if any(fnmatchcase(key, pattern) for pattern in patterns):
            return modes
    return DISRUPTING


def describe_modes(modes: Collection[str]) -> str:
    if len(modes) == len(ALL_MODES):
        return "all modes"
    return join_with_and([*modes]) + (" only" if len(modes) == 1 else "")


def is_older(version: str, other: str) -> bool:
    """Compare the numbers of two releases. A release candidate counts as its release."""
    first, second = ([*map(int, re.findall(r"[0-9]{1,9}", v)[:3])] for v in (version, other))
    return first < second
