# Each alert has a runbook in docs/operate/monitoring.md. The queries select the job, because Karpenter exports
# some of the same names. Gauges count only on the leader, since a former leader keeps its last values.
# Every `by` and `on` lists `cluster`, so that one Prometheus can hold many clusters. The label may be absent.
groups:
  - name: unmoor
    rules:
      - alert: UnmoorNoLeader
        # absent() cannot name a cluster, so each cluster that has a target, or had a replica within a day, needs a leader.
        expr: >-
          max by (cluster) (
            max_over_time(unmoor_leader{job="unmoor"}[1d])
            or absent_over_time(unmoor_leader{job="unmoor"}[1d])
            or up{job="unmoor"}
          ) unless on (cluster) unmoor_leader{job="unmoor"} == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No replica of unmoor leads, or none can be scraped.
          runbook: docs/operate/monitoring.md#unmoornoleader
      - alert: UnmoorReconcilesFailing
        # A failed reconcile is retried within 10 seconds, so occasional conflicts stay below this rate.
        expr: >-
          sum by (cluster, job, namespace, controller) (
            increase(controller_runtime_reconcile_errors_total{job="unmoor"}[5m])
          ) > 15
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Reconciles of the {{ $labels.controller }} controller keep failing.
          runbook: docs/operate/monitoring.md#unmoorreconcilesfailing
      - alert: UnmoorHandoverUnserved
        expr: >-
          max by (cluster, job, namespace, provisioner, state) (
            unmoor_nodepool_handover{job="unmoor", state!="served"} and on (cluster, job, instance) unmoor_leader == 1
          )
          unless on (cluster, job, provisioner) (
            unmoor_nodepool_handover{job="unmoor", state="served"} and on (cluster, job, instance) unmoor_leader == 1
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: unmoor does not serve the handover of NodePool {{ $labels.provisioner }} ({{ $labels.state }}).
          runbook: docs/operate/monitoring.md#unmoorhandoverunserved
      - alert: UnmoorSpotPricesEstimated
        expr: >-
          max by (cluster, job, namespace, provisioner) (
            unmoor_nodepool_spot_prices_estimated{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: unmoor has no real spot prices, so it moves no pod of NodePool {{ $labels.provisioner }} to spot.
          runbook: docs/operate/monitoring.md#unmoorspotpricesestimated
      - alert: UnmoorDrainStalled
        # A command counts as stalled only after ten minutes without progress.
        expr: >-
          max by (cluster, job, namespace, blocker) (
            unmoor_deprovisioning_stalled_commands{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A drain makes no progress ({{ $labels.blocker }}).
          runbook: docs/operate/monitoring.md#unmoordrainstalled
      - alert: UnmoorCircuitBreakerOpen
        expr: >-
          max by (cluster, job, namespace, brake) (
            unmoor_deprovisioning_braked{job="unmoor", brake!="quiet-after-start"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The circuit breaker {{ $labels.brake }} stops new commands.
          runbook: docs/operate/monitoring.md#unmoorcircuitbreakeropen
      - alert: UnmoorWorkloadNotRecovered
        expr: >-
          max by (cluster, job, namespace) (
            unmoor_workloads_not_recovered{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Pods that unmoor has evicted do not come back.
          runbook: docs/operate/monitoring.md#unmoorworkloadnotrecovered
      - alert: UnmoorUnhealthyWorkloadKeepsNodes
        # A search that finds a command may not run the later methods, so gaps are bridged. A failed
        # surge or switchover has longer gaps, since its node is not blocked during a new attempt.
        expr: >-
          max by (cluster, job, namespace, reason) (
            (
              max_over_time(
                unmoor_deprovisioning_blocked_nodes{job="unmoor", reason=~"pods-cannot-start|last-replica|max-unavailable|surge-blocked|workload-not-recovered"}[5m]
              ) or max_over_time(
                unmoor_deprovisioning_blocked_nodes{job="unmoor", reason=~"surge-failed|no-switchover"}[90m]
              )
            ) and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: A workload that cannot spare its pods keeps nodes ({{ $labels.reason }}).
          runbook: docs/operate/monitoring.md#unmoorunhealthyworkloadkeepsnodes
      - alert: UnmoorNodeCannotStartPods
        expr: >-
          max by (cluster, job, namespace) (
            unmoor_nodes_not_starting_pods{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: New pods cannot start on a node that is Ready.
          runbook: docs/operate/monitoring.md#unmoornodecannotstartpods
      - alert: UnmoorZoneDown
        expr: >-
          max by (cluster, job, namespace, zone) (
            unmoor_zone_down{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Zone {{ $labels.zone }} is down, so nothing is consolidated.
          runbook: docs/operate/monitoring.md#unmoorzonedown
      - alert: UnmoorNodesExpireUnreplaced
        expr: >-
          max by (cluster, job, namespace, provisioner) (
            unmoor_nodes_expiring_unreplaced{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Nodes of NodePool {{ $labels.provisioner }} will expire before unmoor may replace them.
          runbook: docs/operate/monitoring.md#unmoornodesexpireunreplaced
      - alert: UnmoorInstanceStuckTerminating
        expr: >-
          max by (cluster, job, namespace) (
            unmoor_instances_stuck_terminating{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The termination of an instance does not finish.
          runbook: docs/operate/monitoring.md#unmoorinstancestuckterminating
      - alert: UnmoorRecordNotWritten
        expr: >-
          max by (cluster, job, namespace) (
            unmoor_record_lag_seconds{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 3600
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The daily record has not been written for an hour.
          runbook: docs/operate/monitoring.md#unmoorrecordnotwritten
      - alert: UnmoorLocalVolumeKeepsNode
        # A search that finds a command for another node may not look at this one, so short gaps are bridged.
        expr: >-
          max by (cluster, job, namespace, node) (
            max_over_time(unmoor_deprovisioning_local_volume_hold{job="unmoor"}[5m]) and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: A local volume keeps node {{ $labels.node }}, and no deadline applies.
          runbook: docs/operate/monitoring.md#unmoorlocalvolumekeepsnode
      - alert: UnmoorPodWindowKeepsNode
        # Every valid window opens within a week, so a node that has been due for eight days has missed one.
        expr: >-
          max by (cluster, job, namespace, node) (
            (
              max_over_time(unmoor_deprovisioning_pod_window_wait_seconds{job="unmoor", has_opening="false"}[5m])
              or max_over_time(unmoor_deprovisioning_pod_window_wait_seconds{job="unmoor"}[5m]) > 8 * 24 * 3600
            ) and on (cluster, job, instance) unmoor_leader == 1
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The windows of its pods keep node {{ $labels.node }}, which has drifted or expired.
          runbook: docs/operate/monitoring.md#unmoorpodwindowkeepsnode
      - alert: UnmoorNodeClassStale
        expr: >-
          max by (cluster, job, namespace, provisioner) (
            unmoor_deprovisioning_node_class_stale{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The rollout of pool {{ $labels.provisioner }} waits for the status of its node class.
          runbook: docs/operate/monitoring.md#unmoornodeclassstale
      - alert: UnmoorRolloutHalted
        expr: >-
          max by (cluster, job, namespace, provisioner) (
            unmoor_deprovisioning_rollout_halted{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The rollout of pool {{ $labels.provisioner }} is halted.
          runbook: docs/operate/monitoring.md#unmoorrollouthalted
      - alert: UnmoorRolloutWaitsForPool
        expr: >-
          max by (cluster, job, namespace, reason) (
            max_over_time(unmoor_deprovisioning_blocked_nodes{job="unmoor", reason=~"rollout-order|rollout-order-invalid|other-pool-halted"}[5m])
            and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 24h
        labels:
          severity: warning
        annotations:
          summary: Drifted nodes have waited for the rollout of another pool for a day ({{ $labels.reason }}).
          runbook: docs/operate/monitoring.md#unmoorrolloutwaitsforpool
      - alert: UnmoorRolloutDeadlineAtRisk
        expr: >-
          max by (cluster, job, namespace, provisioner) (
            unmoor_deprovisioning_rollout_late_nodes{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The rollout of pool {{ $labels.provisioner }} is expected to miss its deadline.
          runbook: docs/operate/monitoring.md#unmoorrolloutdeadlineatrisk
      - alert: UnmoorDomainNotRecovered
        expr: >-
          max by (cluster, job, namespace) (
            max_over_time(unmoor_deprovisioning_blocked_nodes{job="unmoor", reason="domain-not-recovered"}[5m])
            and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Pods that were moved in one topology domain are not ready, so drains in the others wait.
          runbook: docs/operate/monitoring.md#unmoordomainnotrecovered
      - alert: UnmoorInterruptionQueueLag
        expr: >-
          histogram_quantile(0.9, sum by (cluster, job, namespace, le) (
            rate(karpenter_interruption_message_latency_time_seconds_bucket{job="unmoor"}[10m])
          )) > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Interruption messages wait for more than 30 seconds.
          runbook: docs/operate/monitoring.md#unmoorinterruptionqueuelag
      - alert: UnmoorLaunchesFailing
        expr: >-
          sum by (cluster, job, namespace) (increase(karpenter_cloudprovider_errors_total{job="unmoor", method="Create"}[10m])) > 0
          or
          sum by (cluster, job, namespace) (
            increase(karpenter_deprovisioning_replacement_machine_launch_failure_counter{job="unmoor"}[1h])
          ) > 1.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Launches keep failing.
          runbook: docs/operate/monitoring.md#unmoorlaunchesfailing
      - alert: UnmoorWebhookUnreachable
        # UnmoorNoLeader covers the case in which no replica runs the self-check.
        expr: >-
          max by (cluster, job, namespace) (
            unmoor_webhook_unreachable{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The API server cannot reach the eviction webhook, so it admits every eviction. Run `unmoor status`.
          runbook: docs/operate/monitoring.md#unmoorwebhookunreachable
      - alert: UnmoorWebhookWithoutLeader
        # A change of leader causes such refusals for a few seconds.
        expr: >-
          sum by (cluster, job, namespace, node_name) (increase(unmoor_webhook_refusals_without_leader_total{job="unmoor"}[2m])) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: The drain of node {{ $labels.node_name }} waits because unmoor has no leader. Run `unmoor status`.
          runbook: docs/operate/monitoring.md#unmoorwebhookwithoutleader
      - alert: UnmoorWebhookHoldsDrain
        expr: >-
          max by (cluster, job, namespace, node_name) (
            unmoor_webhook_held_seconds{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 600
        labels:
          severity: warning
        annotations:
          summary: The drain of node {{ $labels.node_name }} has made no progress for ten minutes. Run `unmoor status`.
          runbook: docs/operate/monitoring.md#unmoorwebhookholdsdrain
      - alert: UnmoorPatienceEnding
        # The gauge leaves only two minutes under a cordon, so the alert does not wait.
        expr: >-
          max by (cluster, job, namespace, node_name) (
            unmoor_patience_ending{job="unmoor"} and on (cluster, job, instance) unmoor_leader == 1
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: The drain of node {{ $labels.node_name }} may soon take a workload below its floor. Run `unmoor status`.
          runbook: docs/operate/monitoring.md#unmoorpatienceending
      - alert: UnmoorWorkloadBelowFloor
        # A workload's series begins with its first loss, which `increase` alone would miss.
        expr: >-
          max by (cluster, job, namespace, workload) (
            increase(unmoor_workload_evictions_below_floor_total{job="unmoor"}[10m]) > 0 or
            (unmoor_workload_evictions_below_floor_total{job="unmoor"} unless unmoor_workload_evictions_below_floor_total{job="unmoor"} offset 10m)
          )
        labels:
          severity: warning
        annotations:
          summary: A drain has taken {{ $labels.workload }} below its floor. Run `unmoor status`.
          runbook: docs/operate/monitoring.md#unmoorworkloadbelowfloor
