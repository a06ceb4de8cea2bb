# Unit tests of the alert rules, for `promtool test rules`. Replica a leads, and b led before.
# test_chart.py also runs every test on several clusters.
rule_files: [../../charts/unmoor/files/alerts.yaml]
tests:
  - name: a failover is quiet, a lasting absence is not, and another job does not count
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "0x11 1x8 0x20"}
      - {series: 'unmoor_leader{job="unmoor", instance="b"}', values: "1x9 0x31"}
      - {series: 'unmoor_leader{job="other", instance="c"}', values: "1x41"}
    alert_rule_test:
      - {alertname: UnmoorNoLeader, eval_time: 11m}
      - {alertname: UnmoorNoLeader, eval_time: 20m}
      - alertname: UnmoorNoLeader
        eval_time: 27m
        exp_alerts: &no_leader
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No replica of unmoor leads, or none can be scraped.
              runbook: docs/operate/monitoring.md#unmoornoleader
  - name: unmoor disappears, with its targets
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x9 stale"}
      - {series: 'up{job="unmoor", instance="a"}', values: "1x9 stale"}
    alert_rule_test:
      - {alertname: UnmoorNoLeader, eval_time: 14m}
      - {alertname: UnmoorNoLeader, eval_time: 16m, exp_alerts: *no_leader}
      - {alertname: UnmoorNoLeader, eval_time: 3h, exp_alerts: *no_leader}
  - name: a target has never been scraped
    interval: 1m
    input_series:
      - {series: 'up{job="unmoor", instance="a"}', values: "0x10"}
    alert_rule_test:
      - {alertname: UnmoorNoLeader, eval_time: 6m, exp_alerts: *no_leader}
  - name: nothing is scraped
    interval: 1m
    alert_rule_test:
      - {alertname: UnmoorNoLeader, eval_time: 6m, exp_alerts: *no_leader}
  - name: occasional errors, a burst and Karpenter's errors are quiet, and one key that keeps crashing is not
    interval: 1m
    input_series:
      - {series: 'controller_runtime_reconcile_errors_total{job="unmoor", controller="provisioning"}', values: "0x29 6+6x30"}
      - {series: 'controller_runtime_reconcile_errors_total{job="unmoor", controller="machine"}', values: "0+1x60"}
      - {series: 'controller_runtime_reconcile_errors_total{job="unmoor", controller="termination"}', values: "0+100x5 500x54"}
      - {series: 'controller_runtime_reconcile_errors_total{job="karpenter", controller="other"}', values: "0+100x60"}
    alert_rule_test:
      - {alertname: UnmoorReconcilesFailing, eval_time: 8m}
      - {alertname: UnmoorReconcilesFailing, eval_time: 20m}
      - {alertname: UnmoorReconcilesFailing, eval_time: 40m}
      - alertname: UnmoorReconcilesFailing
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, controller: provisioning}
            exp_annotations:
              summary: Reconciles of the provisioning controller keep failing.
              runbook: docs/operate/monitoring.md#unmoorreconcilesfailing
  - name: two patches are half reverted for 20 minutes, and after 30 only the observer o is left
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x30 0x30"}
      - {series: 'unmoor_leader{job="unmoor", instance="o"}', values: "1x61"}
      - {series: 'unmoor_nodepool_handover{job="unmoor", instance="a", provisioner="web", state="served"}', values: "1x61"}
      - {series: 'unmoor_nodepool_handover{job="unmoor", instance="o", provisioner="web", state="observed"}', values: "1x61"}
      - {series: 'unmoor_nodepool_handover{job="unmoor", instance="a", provisioner="batch", state="annotation-missing"}', values: "1x20 stale"}
      - {series: 'unmoor_nodepool_handover{job="unmoor", instance="a", provisioner="gpu", state="budget-missing"}', values: "1x20 stale"}
    alert_rule_test:
      - {alertname: UnmoorHandoverUnserved, eval_time: 14m}
      - alertname: UnmoorHandoverUnserved
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, provisioner: batch, state: annotation-missing}
            exp_annotations:
              summary: unmoor does not serve the handover of NodePool batch (annotation-missing).
              runbook: docs/operate/monitoring.md#unmoorhandoverunserved
          - exp_labels: {severity: warning, job: unmoor, provisioner: gpu, state: budget-missing}
            exp_annotations:
              summary: unmoor does not serve the handover of NodePool gpu (budget-missing).
              runbook: docs/operate/monitoring.md#unmoorhandoverunserved
      - {alertname: UnmoorHandoverUnserved, eval_time: 25m}
      - alertname: UnmoorHandoverUnserved
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, provisioner: web, state: observed}
            exp_annotations:
              summary: unmoor does not serve the handover of NodePool web (observed).
              runbook: docs/operate/monitoring.md#unmoorhandoverunserved
  - name: a zone that stays down alerts until it is back, and a short outage does not
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x40"}
      - {series: 'unmoor_leader{job="unmoor", instance="b"}', values: "0x40"}
      - {series: 'unmoor_zone_down{job="unmoor", instance="a", zone="long"}', values: "1x20 stale"}
      - {series: 'unmoor_zone_down{job="unmoor", instance="a", zone="short"}', values: "1x12 stale"}
      - {series: 'unmoor_zone_down{job="unmoor", instance="b", zone="outdated"}', values: "1x40"}
    alert_rule_test:
      - {alertname: UnmoorZoneDown, eval_time: 14m}
      - alertname: UnmoorZoneDown
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, zone: long}
            exp_annotations:
              summary: Zone long is down, so nothing is consolidated.
              runbook: docs/operate/monitoring.md#unmoorzonedown
      - {alertname: UnmoorZoneDown, eval_time: 22m}
  - name: a termination that does not finish alerts, and the last value of a former leader does not
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x20"}
      - {series: 'unmoor_leader{job="unmoor", instance="b"}', values: "0x20"}
      - {series: 'unmoor_instances_stuck_terminating{job="unmoor", instance="a", source="nodeclaim"}', values: "1x10 0x9"}
      - {series: 'unmoor_instances_stuck_terminating{job="unmoor", instance="b", source="nodeclaim"}', values: "1x20"}
    alert_rule_test:
      - {alertname: UnmoorInstanceStuckTerminating, eval_time: 4m}
      - alertname: UnmoorInstanceStuckTerminating
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor}
            exp_annotations:
              summary: The termination of an instance does not finish.
              runbook: docs/operate/monitoring.md#unmoorinstancestuckterminating
      - {alertname: UnmoorInstanceStuckTerminating, eval_time: 12m}
  - name: nodes that will expire alert until their pool has enough time
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x30"}
      - {series: 'unmoor_nodes_expiring_unreplaced{job="unmoor", instance="a", provisioner="shop"}', values: "4x20 stale"}
    alert_rule_test:
      - {alertname: UnmoorNodesExpireUnreplaced, eval_time: 14m}
      - alertname: UnmoorNodesExpireUnreplaced
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, provisioner: shop}
            exp_annotations:
              summary: Nodes of NodePool shop will expire before unmoor may replace them.
              runbook: docs/operate/monitoring.md#unmoornodesexpireunreplaced
      - {alertname: UnmoorNodesExpireUnreplaced, eval_time: 23m}
  - name: a record that falls behind alerts, and the last value of a former leader does not
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x90"}
      - {series: 'unmoor_leader{job="unmoor", instance="b"}', values: "0x90"}
      - {series: 'unmoor_record_lag_seconds{job="unmoor", instance="a"}', values: "0+60x80 300x9"}
      - {series: 'unmoor_record_lag_seconds{job="unmoor", instance="b"}', values: "9000x90"}
    alert_rule_test:
      - {alertname: UnmoorRecordNotWritten, eval_time: 60m}
      - alertname: UnmoorRecordNotWritten
        eval_time: 78m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor}
            exp_annotations:
              summary: The daily record has not been written for an hour.
              runbook: docs/operate/monitoring.md#unmoorrecordnotwritten
      - {alertname: UnmoorRecordNotWritten, eval_time: 85m}
  - name: the leader a has no real spot prices for 30 minutes, and the standby b never has any
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x60"}
      - {series: 'unmoor_leader{job="unmoor", instance="b"}', values: "0x60"}
      - {series: 'unmoor_nodepool_spot_prices_estimated{job="unmoor", instance="a", provisioner="web"}', values: "1x30 stale"}
      - {series: 'unmoor_nodepool_spot_prices_estimated{job="unmoor", instance="b", provisioner="web"}', values: "1x60"}
    alert_rule_test:
      - {alertname: UnmoorSpotPricesEstimated, eval_time: 14m}
      - alertname: UnmoorSpotPricesEstimated
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, provisioner: web}
            exp_annotations:
              summary: unmoor has no real spot prices, so it moves no pod of NodePool web to spot.
              runbook: docs/operate/monitoring.md#unmoorspotpricesestimated
      - {alertname: UnmoorSpotPricesEstimated, eval_time: 35m}
  - name: only the leader's gauges count
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x60"}
      - {series: 'unmoor_leader{job="unmoor", instance="b"}', values: "0x60"}
      - {series: 'unmoor_deprovisioning_stalled_commands{job="unmoor", instance="a", blocker="Pod"}', values: "1x20 0x39"}
      - {series: 'unmoor_deprovisioning_stalled_commands{job="unmoor", instance="b", blocker="Node"}', values: "1x60"}
      - {series: 'unmoor_deprovisioning_braked{job="unmoor", instance="a", brake="failed-commands"}', values: "1x60"}
      - {series: 'unmoor_deprovisioning_braked{job="unmoor", instance="a", brake="quiet-after-start"}', values: "1x60"}
      - {series: 'unmoor_deprovisioning_braked{job="unmoor", instance="b", brake="nodes-not-ready"}', values: "1x60"}
    alert_rule_test:
      - {alertname: UnmoorDrainStalled, eval_time: 0m}
      - alertname: UnmoorDrainStalled
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, blocker: Pod}
            exp_annotations:
              summary: A drain makes no progress (Pod).
              runbook: docs/operate/monitoring.md#unmoordrainstalled
      - {alertname: UnmoorDrainStalled, eval_time: 25m}
      - {alertname: UnmoorCircuitBreakerOpen, eval_time: 29m}
      - alertname: UnmoorCircuitBreakerOpen
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, brake: failed-commands}
            exp_annotations:
              summary: The circuit breaker failed-commands stops new commands.
              runbook: docs/operate/monitoring.md#unmoorcircuitbreakeropen
  - name: a local volume keeps one node for long despite a gap, another briefly, and a third only on a former leader
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x90"}
      - {series: 'unmoor_leader{job="unmoor", instance="b"}', values: "0x90"}
      - {series: 'unmoor_deprovisioning_local_volume_hold{job="unmoor", instance="a", node="n0", claim="app/data-0"}', values: "1x30 stale 1x38 stale"}
      - {series: 'unmoor_deprovisioning_local_volume_hold{job="unmoor", instance="a", node="n1", claim="app/data-1"}', values: "1x20 stale"}
      - {series: 'unmoor_deprovisioning_local_volume_hold{job="unmoor", instance="b", node="n2", claim="app/data-2"}', values: "1x90"}
    alert_rule_test:
      - {alertname: UnmoorLocalVolumeKeepsNode, eval_time: 59m}
      - alertname: UnmoorLocalVolumeKeepsNode
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, node: n0}
            exp_annotations:
              summary: A local volume keeps node n0, and no deadline applies.
              runbook: docs/operate/monitoring.md#unmoorlocalvolumekeepsnode
      - {alertname: UnmoorLocalVolumeKeepsNode, eval_time: 80m}
  - name: windows keep one node for a day, one for nine days and one without an opening, and a domain does not recover
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x40"}
      - {series: 'unmoor_deprovisioning_pod_window_wait_seconds{job="unmoor", instance="a", node="n0", has_opening="true"}', values: "86400+60x40"}
      - {series: 'unmoor_deprovisioning_pod_window_wait_seconds{job="unmoor", instance="a", node="n1", has_opening="true"}', values: "777600+60x20 stale"}
      - {series: 'unmoor_deprovisioning_pod_window_wait_seconds{job="unmoor", instance="a", node="n2", has_opening="false"}', values: "0+60x20 stale"}
      - {series: 'unmoor_deprovisioning_blocked_nodes{job="unmoor", instance="a", reason="domain-not-recovered"}', values: "2x20 stale"}
      - {series: 'unmoor_deprovisioning_blocked_nodes{job="unmoor", instance="a", reason="other-domain"}', values: "2x40"}
    alert_rule_test:
      - {alertname: UnmoorPodWindowKeepsNode, eval_time: 14m}
      - alertname: UnmoorPodWindowKeepsNode
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, node: n1}
            exp_annotations:
              summary: The windows of its pods keep node n1, which has drifted or expired.
              runbook: docs/operate/monitoring.md#unmoorpodwindowkeepsnode
          - exp_labels: {severity: warning, job: unmoor, node: n2}
            exp_annotations:
              summary: The windows of its pods keep node n2, which has drifted or expired.
              runbook: docs/operate/monitoring.md#unmoorpodwindowkeepsnode
      - {alertname: UnmoorPodWindowKeepsNode, eval_time: 35m}
      - alertname: UnmoorDomainNotRecovered
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor}
            exp_annotations:
              summary: Pods that were moved in one topology domain are not ready, so drains in the others wait.
              runbook: docs/operate/monitoring.md#unmoordomainnotrecovered
      - {alertname: UnmoorDomainNotRecovered, eval_time: 35m}
  - name: a rollout is held briefly, and later for a quarter of an hour
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x40"}
      - series: 'unmoor_deprovisioning_node_class_stale{job="unmoor", instance="a", provisioner="shop"}'
        values: "1x2 0x6 1x15 0x14"
      - series: 'unmoor_deprovisioning_rollout_halted{job="unmoor", instance="a", provisioner="shop"}'
        values: "1x2 0x6 1x15 0x14"
    alert_rule_test:
      - {alertname: UnmoorNodeClassStale, eval_time: 12m}
      - alertname: UnmoorNodeClassStale
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, provisioner: shop}
            exp_annotations:
              summary: The rollout of pool shop waits for the status of its node class.
              runbook: docs/operate/monitoring.md#unmoornodeclassstale
      - {alertname: UnmoorNodeClassStale, eval_time: 30m}
      - {alertname: UnmoorRolloutHalted, eval_time: 12m}
      - alertname: UnmoorRolloutHalted
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, provisioner: shop}
            exp_annotations:
              summary: The rollout of pool shop is halted.
              runbook: docs/operate/monitoring.md#unmoorrollouthalted
      - {alertname: UnmoorRolloutHalted, eval_time: 30m}
  - name: a forecast misses its deadline for a moment, and later until the budget is raised
    interval: 1m
    input_series:
      - series: unmoor_leader{job="unmoor", instance="a"}
        values: "1x30"
      - series: unmoor_deprovisioning_rollout_late_nodes{job="unmoor", instance="a", provisioner="shop"}
        values: "1x2 0x6 3x10 0x9"
    alert_rule_test:
      - {alertname: UnmoorRolloutDeadlineAtRisk, eval_time: 6m}
      - alertname: UnmoorRolloutDeadlineAtRisk
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, provisioner: shop}
            exp_annotations:
              summary: The rollout of pool shop is expected to miss its deadline.
              runbook: docs/operate/monitoring.md#unmoorrolloutdeadlineatrisk
      - {alertname: UnmoorRolloutDeadlineAtRisk, eval_time: 25m}
  - name: evicted pods are late once, and later fail for ten minutes, as do the pods on a node
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x40"}
      - {series: 'unmoor_leader{job="unmoor", instance="b"}', values: "0x40"}
      - {series: 'unmoor_workloads_not_recovered{job="unmoor", instance="a"}', values: "0 1 0x7 2x9 0x20"}
      - {series: 'unmoor_workloads_not_recovered{job="unmoor", instance="b"}', values: "3x40"}
      - {series: 'unmoor_nodes_not_starting_pods{job="unmoor", instance="a"}', values: "0x9 1x19 0x10"}
    alert_rule_test:
      - {alertname: UnmoorWorkloadNotRecovered, eval_time: 4m}
      - alertname: UnmoorWorkloadNotRecovered
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical, job: unmoor}
            exp_annotations:
              summary: Pods that unmoor has evicted do not come back.
              runbook: docs/operate/monitoring.md#unmoorworkloadnotrecovered
      - {alertname: UnmoorWorkloadNotRecovered, eval_time: 25m}
      - {alertname: UnmoorNodeCannotStartPods, eval_time: 19m}
      - alertname: UnmoorNodeCannotStartPods
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor}
            exp_annotations:
              summary: New pods cannot start on a node that is Ready.
              runbook: docs/operate/monitoring.md#unmoornodecannotstartpods
      - {alertname: UnmoorNodeCannotStartPods, eval_time: 35m}
  - name: a broken workload keeps a node for hours despite a gap, and a PDB keeps another
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x400"}
      - {series: 'unmoor_deprovisioning_blocked_nodes{job="unmoor", instance="a", reason="pods-cannot-start"}', values: "1x100 stale 1x270 stale"}
      - {series: 'unmoor_deprovisioning_blocked_nodes{job="unmoor", instance="a", reason="budget"}', values: "1x400"}
    alert_rule_test:
      - {alertname: UnmoorUnhealthyWorkloadKeepsNodes, eval_time: 359m}
      - alertname: UnmoorUnhealthyWorkloadKeepsNodes
        eval_time: 361m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, reason: pods-cannot-start}
            exp_annotations:
              summary: A workload that cannot spare its pods keeps nodes (pods-cannot-start).
              runbook: docs/operate/monitoring.md#unmoorunhealthyworkloadkeepsnodes
      - {alertname: UnmoorUnhealthyWorkloadKeepsNodes, eval_time: 390m}
  - name: a surge keeps failing, and its node is not blocked during an attempt of an hour
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x400"}
      - {series: 'unmoor_deprovisioning_blocked_nodes{job="unmoor", instance="a", reason="surge-failed"}', values: "1x120 stale _x65 1x210"}
    alert_rule_test:
      - alertname: UnmoorUnhealthyWorkloadKeepsNodes
        eval_time: 361m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, reason: surge-failed}
            exp_annotations:
              summary: A workload that cannot spare its pods keeps nodes (surge-failed).
              runbook: docs/operate/monitoring.md#unmoorunhealthyworkloadkeepsnodes
  - name: messages are prompt for 20 minutes, then late
    interval: 1m
    input_series:
      - {series: 'karpenter_interruption_message_latency_time_seconds_bucket{job="unmoor", le="30.0"}', values: "0+1x20 20x20"}
      - {series: 'karpenter_interruption_message_latency_time_seconds_bucket{job="unmoor", le="60.0"}', values: "0+1x41"}
      - {series: 'karpenter_interruption_message_latency_time_seconds_bucket{job="unmoor", le="+Inf"}', values: "0+1x41"}
    alert_rule_test:
      - {alertname: UnmoorInterruptionQueueLag, eval_time: 20m}
      - alertname: UnmoorInterruptionQueueLag
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor}
            exp_annotations:
              summary: Interruption messages wait for more than 30 seconds.
              runbook: docs/operate/monitoring.md#unmoorinterruptionqueuelag
  - name: one failure, other calls and Karpenter's errors are quiet, and lasting failures are not
    interval: 1m
    input_series:
      - {series: 'karpenter_cloudprovider_errors_total{job="unmoor", method="Create"}', values: "1 2x28 3+1x30"}
      - {series: 'karpenter_cloudprovider_errors_total{job="unmoor", method="Get"}', values: "0+1x60"}
      - {series: 'karpenter_cloudprovider_errors_total{job="karpenter", method="Create"}', values: "0+1x60"}
    alert_rule_test:
      - {alertname: UnmoorLaunchesFailing, eval_time: 17m}
      - alertname: UnmoorLaunchesFailing
        eval_time: 50m
        exp_alerts: &launches
          - exp_labels: {severity: warning, job: unmoor}
            exp_annotations:
              summary: Launches keep failing.
              runbook: docs/operate/monitoring.md#unmoorlaunchesfailing
  - name: replacements fail repeatedly
    interval: 1m
    input_series:
      - series: 'karpenter_deprovisioning_replacement_machine_launch_failure_counter{job="unmoor"}'
        values: "1x9 2x29 3x30"
    alert_rule_test:
      - {alertname: UnmoorLaunchesFailing, eval_time: 39m}
      - {alertname: UnmoorLaunchesFailing, eval_time: 58m, exp_alerts: *launches}
  - name: the self-check fails briefly, on a former leader, and then for long
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x40"}
      - {series: 'unmoor_leader{job="unmoor", instance="b"}', values: "0x40"}
      - {series: 'unmoor_webhook_unreachable{job="unmoor", instance="a"}', values: "0 1x3 0x14 1x20"}
      - {series: 'unmoor_webhook_unreachable{job="unmoor", instance="b"}', values: "1x40"}
    alert_rule_test:
      - {alertname: UnmoorWebhookUnreachable, eval_time: 4m}
      - {alertname: UnmoorWebhookUnreachable, eval_time: 19m}
      - alertname: UnmoorWebhookUnreachable
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor}
            exp_annotations:
              summary: The API server cannot reach the eviction webhook, so it admits every eviction. Run `unmoor status`.
              runbook: docs/operate/monitoring.md#unmoorwebhookunreachable
  - name: a change of leader refuses a few evictions, and later no replica leads
    interval: 1m
    input_series:
      - {series: 'unmoor_webhook_refusals_without_leader_total{job="unmoor", instance="a", node_name="n1"}', values: "1 3x9 15+12x10"}
    alert_rule_test:
      - {alertname: UnmoorWebhookWithoutLeader, eval_time: 4m}
      - alertname: UnmoorWebhookWithoutLeader
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, node_name: n1}
            exp_annotations:
              summary: The drain of node n1 waits because unmoor has no leader. Run `unmoor status`.
              runbook: docs/operate/monitoring.md#unmoorwebhookwithoutleader
  - name: a drain makes no progress, its patience ends, and a pod is evicted below the floor
    interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x30"}
      - {series: 'unmoor_webhook_held_seconds{job="unmoor", instance="a", node_name="n1"}', values: "0+60x30"}
      - {series: 'unmoor_patience_ending{job="unmoor", instance="a", node_name="n2"}', values: "_ _ 1 1 stale"}
      - {series: 'unmoor_workload_evictions_below_floor_total{job="unmoor", instance="a", workload="deployment/shop/web"}', values: "_x4 1x15 2x10"}
    alert_rule_test:
      - {alertname: UnmoorPatienceEnding, eval_time: 1m}
      - alertname: UnmoorPatienceEnding
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, node_name: n2}
            exp_annotations:
              summary: The drain of node n2 may soon take a workload below its floor. Run `unmoor status`.
              runbook: docs/operate/monitoring.md#unmoorpatienceending
      - {alertname: UnmoorPatienceEnding, eval_time: 4m}
      - {alertname: UnmoorWorkloadBelowFloor, eval_time: 3m}
      - alertname: UnmoorWorkloadBelowFloor
        eval_time: 4m
        exp_alerts: &below_floor
          - exp_labels: {severity: warning, job: unmoor, workload: deployment/shop/web}
            exp_annotations:
              summary: A drain has taken deployment/shop/web below its floor. Run `unmoor status`.
              runbook: docs/operate/monitoring.md#unmoorworkloadbelowfloor
      - {alertname: UnmoorWorkloadBelowFloor, eval_time: 15m}
      - {alertname: UnmoorWorkloadBelowFloor, eval_time: 21m, exp_alerts: *below_floor}
      - {alertname: UnmoorWebhookHoldsDrain, eval_time: 10m}
      - alertname: UnmoorWebhookHoldsDrain
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, node_name: n1}
            exp_annotations:
              summary: The drain of node n1 has made no progress for ten minutes. Run `unmoor status`.
              runbook: docs/operate/monitoring.md#unmoorwebhookholdsdrain
  - interval: 1m
    input_series:
      - {series: 'unmoor_leader{job="unmoor", instance="a"}', values: "1x1500"}
      - {series: 'unmoor_deprovisioning_blocked_nodes{job="unmoor", instance="a", reason="rollout-order"}', values: "2x1500"}
    alert_rule_test:
      - {alertname: UnmoorRolloutWaitsForPool, eval_time: 23h}
      - alertname: UnmoorRolloutWaitsForPool
        eval_time: 24h5m
        exp_alerts:
          - exp_labels: {severity: warning, job: unmoor, reason: rollout-order}
            exp_annotations:
              summary: Drifted nodes have waited for the rollout of another pool for a day (rollout-order).
              runbook: docs/operate/monitoring.md#unmoorrolloutwaitsforpool
