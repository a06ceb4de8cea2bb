"""Settings keys of earlier releases, which are still accepted."""

from __future__ import annotations

from collections.abc import Mapping

ALIASES: Mapping[str, str] = {
    "unmoor.returningPodsRounds": "unmoor.returningPodsThreshold",
    "unmoor.keptDisruptions": "unmoor.disruptionHistoryLimit",
    "unmoor.quietAfterStart": "unmoor.startupDelay",
    "unmoor.notReadyShareMost": "unmoor.maxNotReadyRatio",
    "unmoor.failedCommandsMost": "unmoor.maxConsecutiveFailures",
    "unmoor.nodesGoingMost": "unmoor.maxDisruptedNodes",
    "unmoor.nodesGoingMostPerProvisioner": "unmoor.maxDisruptedNodesPerProvisioner",
    "unmoor.leastSaving": "unmoor.minSavingsRatio",
    "unmoor.movedWorkloadRespect": "unmoor.workloadMoveCooldown",
    "unmoor.movedWorkloadRespectDeletions": "unmoor.workloadMoveCooldownOnDelete",
    "unmoor.replacedTypeRespect": "unmoor.instanceTypeCooldown",
    "unmoor.driftShareMost": "unmoor.maxDriftedRatio",
    "unmoor.steering": "unmoor.softTaints",
    "unmoor.rehearsal": "unmoor.simulateDrains",
    "unmoor.instanceGcStartRounds": "unmoor.instanceGCStartupRuns",
    "unmoor.keptShutdownPods": "unmoor.shutdownPodHistoryLimit",
    "cadence.deprovisioningPoll": "timing.disruptionInterval",
    "cadence.deprovisioningAgain": "timing.disruptionRequeueDelay",
    "cadence.consolidationValidation": "timing.consolidationValidationDelay",
    "cadence.replacementPoll": "timing.replacementPollInterval",
    "cadence.replacementPollMost": "timing.maxReplacementPollInterval",
    "cadence.replacementLimit": "timing.replacementTimeout",
    "cadence.replacementBackoff": "timing.replacementBackoff",
    "cadence.replacementBackoffMost": "timing.maxReplacementBackoff",
    "cadence.nominationLeast": "timing.minNominationTTL",
    "cadence.movedPodsLimit": "timing.workloadRecoveryTimeout",
    "cadence.schedulerRetry": "timing.unschedulableTimeout",
    "cadence.steeringLinger": "timing.softTaintTTL",
    "cadence.refusedWriteLimit": "timing.rejectedWriteTimeout",
    "cadence.pendingPodRetry": "timing.pendingPodRetryInterval",
    "cadence.creationBackoffMost": "timing.maxMachineCreateBackoff",
    "cadence.unreadyNodeLimit": "timing.notReadyNodeTimeout",
    "cadence.startupTaintPatience": "timing.startupTaintTimeout",
    "cadence.watchRetry": "timing.watchBackoff",
    "cadence.watchRetryMost": "timing.maxWatchBackoff",
    "cadence.watchSilence": "timing.watchIdleTimeout",
    "cadence.absenceMemory": "timing.notFoundTTL",
    "cadence.leaseGcGrace": "timing.leaseGCGracePeriod",
    "cadence.resync": "timing.resyncInterval",
    "cadence.consistencyScan": "timing.consistencyCheckInterval",
    "cadence.driftPoll": "timing.driftCheckInterval",
    "cadence.nominatedPoll": "timing.nominatedNodeCheckInterval",
    "cadence.machineGc": "timing.machineGCInterval",
    "cadence.machineGcGrace": "timing.machineGCGracePeriod",
    "cadence.instanceGcStart": "timing.instanceGCStartupInterval",
    "cadence.instanceGc": "timing.instanceGCInterval",
    "cadence.instanceGcGrace": "timing.instanceGCGracePeriod",
    "cadence.instanceVisibility": "timing.instanceVisibilityTimeout",
    "cadence.registrationLimit": "timing.registrationTimeout",
    "cadence.lostNodeLimit": "timing.missingNodeTimeout",
    "cadence.launchBackoff": "timing.launchBackoff",
    "cadence.launchBackoffMost": "timing.maxLaunchBackoff",
    "cadence.linkAgain": "timing.linkRetryInterval",
    "cadence.heartbeat": "timing.heartbeatTimeout",
    "cadence.instanceLook": "timing.instanceCheckInterval",
    "cadence.terminateAgain": "timing.terminateRetryInterval",
    "cadence.powerPoll": "timing.powerPollInterval",
    "cadence.powerProof": "timing.powerStateTTL",
    "cadence.rebootLimit": "timing.rebootTimeout",
    "cadence.cordonQuiet": "timing.cordonPropagationDelay",
    "cadence.drainPoll": "timing.drainPollInterval",
    "cadence.podsMemory": "timing.podListTTL",
    "cadence.stuckTerminating": "timing.stuckTerminatingTimeout",
    "cadence.evictionBackoff": "timing.evictionBackoff",
    "cadence.evictionBackoffMost": "timing.maxEvictionBackoff",
    "cadence.returningRetry": "timing.returningPodRetryInterval",
    "cadence.admittedWait": "timing.acceptedEvictionTimeout",
    "cadence.drainCutOff": "timing.forcedDrainTimeout",
    "cadence.deadlineLeast": "timing.minDrainDeadline",
    "cadence.detachLimit": "timing.volumeDetachTimeout",
    "cadence.uncordonRespect": "timing.uncordonCooldown",
    "cadence.nodeTemplateRefresh": "timing.nodeTemplateRefreshInterval",
    "cadence.discoveryMemory": "timing.discoveryTTL",
    "cadence.instanceTypesMemory": "timing.instanceTypesTTL",
    "cadence.stockOutMemory": "timing.unavailableOfferingTTL",
    "cadence.stockOutMemoryMost": "timing.maxUnavailableOfferingTTL",
    "cadence.noShowMemory": "timing.failedOfferingTTL",
    "cadence.noShowMemoryMost": "timing.maxFailedOfferingTTL",
    "cadence.pricingRefresh": "timing.pricingRefreshInterval",
    "cadence.interruptionWait": "timing.interruptionPollTimeout",
    "cadence.interruptionVisibility": "timing.interruptionVisibilityTimeout",
    "cadence.scheduledEventsPoll": "timing.scheduledEventsPollInterval",
    "cadence.provisionerMetrics": "timing.provisionerMetricsInterval",
    "cadence.provisionerStatus": "timing.provisionerStatusInterval",
    "cadence.eventDedupe": "timing.eventDedupeTTL",
    "cadence.unconsolidatableDedupe": "timing.unconsolidatableDedupeTTL",
    "cadence.failedSchedulingDedupe": "timing.failedSchedulingDedupeTTL",
    "cadence.logDedupe": "timing.logDedupeTTL",
    "cadence.leaseDuration": "timing.leaseDuration",
    "cadence.leaseRenewLimit": "timing.leaseRenewTimeout",
    "cadence.leaseRetry": "timing.leaseRetryInterval",
}
"""The current key for each old one."""

IGNORED_KEYS = (
    "cadence.unsyncedWait",
    "cadence.multiConsolidationLimit",
    "cadence.singleConsolidationLimit",
    "cadence.consolidationMemory",
    "cadence.notFoundGrace",
    "cadence.launchMemory",
    "cadence.nodeMetrics",
)
"""Keys that are accepted and have no effect."""


def current_key(key: str) -> str:
    """Resolve an alias; any other key is returned unchanged."""
    return ALIASES.get(key, key)


def override(data: Mapping[str, str], changes: Mapping[str, str]) -> dict[str, str]:
    """Merge ``changes`` into a ConfigMap's data, replacing a setting under either of its keys."""
    changed = set(map(current_key, changes))
    return {key: raw for key, raw in data.items() if current_key(key) not in changed} | {**changes}
