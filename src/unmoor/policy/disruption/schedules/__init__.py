"""How many nodes may go, and when.

When a zone counts as down
--------------------------

A zone is down while more than half of its nodes, and at least two, have failed or have just
recovered. Nodes that unmoor does not manage count too.

- It has been NotReady for less than four hours: failed.
- It became Ready again less than five minutes ago: just recovered.
- It has been NotReady for longer, or is NotReady because it is starting, being deleted, shutting
  down or being rebooted by Karpenter: not at all.
- It was launched after a failure, and has been Ready for less than five minutes: not at all.
- It was launched after a failure, and has been Ready for longer: healthy, and the failures before
  its launch no longer count.

A command whose replacement is in that zone, or could still launch there, is cancelled and planned
again without a backoff. Repair also avoids the zone, but uses it if the pods can go nowhere else. A
zone with a single node is never down, but if that node is NotReady, unmoor chooses another zone
wherever it picks one for a replacement. A zonal shift is not an outage, and has its own rules.

Rollouts
--------

- A replacement must be ready within ``timing.replacementTimeout``, and a moved pod within
  ``timing.workloadRecoveryTimeout``. Otherwise the rollout halts.
- An unready pod counts only against the command that moved it, and only if its workload has fewer
  ready pods than before.
- If the pod that halted a rollout becomes ready and stays so for the bake time, its command counts
  as healthy.
- A launch that fails outright, for example for lack of capacity, does not halt the rollout. It only
  backs off.
- The first retry comes ``timing.failedOfferingTTL`` after a halt. If the failed command had moved
  pods, the bake time and the recovery timeout are added to that delay, and those pods must be ready
  again.
- unmoor derives the stage of a rollout from ``spec.revisions`` and ``status.health`` of its
  Disruptions, and keeps those when it prunes the history.
- Nodes are not replaced in one command if that would cost over 5% more than replacing them one by
  one.
- The last command of a rollout launches smaller replacements if they cost at least 5% less, since
  no later command would fill spare room. Like any replacement in a rollout, they may launch as a
  larger type if the cheapest one is not available.
- ``unmoor apply`` does not wait for the bake time.

Long rollouts
-------------

Drift comes before emptiness and consolidation, and uses the same budgets. Once a node has been
drifted for 30 minutes, the methods take turns, so that a rollout of days does not keep empty and
underutilized nodes. After each command of drift, one command that saves money may go first. If
there is none, the rollout loses no time. There are no turns during a canary or a halt, and a
replacement with pods is left alone for its first 30 minutes.

Maintenance windows
-------------------

- The annotation belongs to the pool itself, not to its template. It may be JSON or YAML, with the
  usual spellings.
- An empty list limits nothing, so ``unmoor check`` reports it.
- A reason that any window names acts only inside the windows that name it. A pool may have 50
  windows.
- A drain that has begun finishes after the pool's window closes. A command that has not begun to
  drain is cancelled.
- A time that a clock change skips moves to the end of the gap. A time that it repeats means its
  first occurrence.
- An invalid annotation allows nothing but repair, which no window limits. ``unmoor check`` fails on
  it.
- Karpenter does not read the annotation. Beside Karpenter, it applies only to adopted pools.

Karpenter deletes a node at ``expireAfter``, whatever the windows say. If a window names
``Expired``, unmoor therefore replaces the node in the last window before
``unmoor.expirationLeadTime``, but only in the last quarter of its lifetime. A weekly window thus
needs an ``expireAfter`` of at least 28 days. Standalone, an expired node waits for the next window.

``unmoor explain nodepool/shop`` shows the next 14 days as a calendar.

Windows for a namespace or a pod
--------------------------------

- A pod's own annotation replaces that of its namespace, so ``[]`` exempts the pod. The windows of
  DaemonSet pods do not count.
- If a pod's window closes before the pod is evicted, the drain is cancelled and the node takes pods
  again. A drain under a ``terminationGracePeriod`` keeps the pod until that deadline instead.
- If a node's windows overlap, the node waits for that time, however far away it is. If they never
  overlap for five minutes, or if one is invalid, the node is not consolidated. Drift and expiration
  then ignore its pods' windows after ``unmoor.maxWait``. Other nodes are not affected.
- Beside Karpenter, a node is replaced in the last overlap before it expires, as with a pool's
  windows. If there is none, it goes ten minutes before Karpenter would delete it.

A drifted or expired node that waits gets the event ``DeprovisioningBlocked``. ``unmoor check``
reports windows that are invalid or never overlap, and so does the alert
``UnmoorPodWindowKeepsNode``. ``unmoor explain nodepool/NAME`` lists the next overlaps.

A pace
------

- ``reasons`` are those of a window, and the default is all of them. So ``unmoor.dev/pace: 30m``
  also paces consolidation and the removal of empty nodes.
- The reasons of one item share a clock, and run one command at a time. A drain that stalls counts
  as ended.
- The clock is the pool's last Disruption, so it survives a restart. To go on at once, delete that
  Disruption.
- An invalid annotation allows nothing but repair, and ``unmoor check`` fails on it.

One zone at a time
------------------

``unmoor.dev/rollout-topology-key`` names a node label, and each of its values is a domain.
``zone``, ``region`` and ``hostname`` stand for the standard labels.

- Drains stay in one domain until the pods that they move are ready. This also applies to
  consolidation, but not to empty nodes.
- Drift and expiration finish a domain before they start the next. They pass over a node that is
  blocked or outside its windows, and return to it later.
- All pools that name the same key share the current domain, because a quorum may span them.
- If moved pods do not become ready, the other domains wait for up to ``unmoor.maxWait``, and the
  alert ``UnmoorDomainNotRecovered`` fires.
- A stalled drain gives up its domain once its moved pods are ready. It resumes only between the
  drains of other domains, unless its node is deleted or about to reach a deadline. Nodes with other
  pods of the workload on which it stalled wait for it.
- A node without the label is a domain of its own. A wrong key therefore drains one node at a time,
  and ``unmoor check`` reports it.

Holding disruption during alerts
--------------------------------

- ``prometheus.url``. Flag: ``--prometheus-url``. Purpose: the server. For Mimir, the URL ends with
  ``/prometheus``.
- ``prometheus.tokenSecret``, a Secret with the key ``token``. Flag: ``--prometheus-token-file``.
  Purpose: a bearer token.
- ``prometheus.headers``. Flag: ``--prometheus-header``. Purpose: headers that are not secret, such
  as Mimir's tenant.
- ``prometheus.headersSecret``, a Secret with the key ``headers``. Flag:
  ``--prometheus-headers-file``. Purpose: secret headers, with one ``NAME: VALUE`` on each line.

The files are read for each query, so they may rotate. The controller does not start with a missing
or malformed headers file. Errors quote the server's reply, but the token and the value of any
header other than ``X-Scope-OrgID`` appear in no log, event or dump.

For a private CA, mount it with ``extraVolumes`` and ``extraVolumeMounts``, and set
``SSL_CERT_FILE`` in ``extraEnv``. unmoor does not sign requests, so Amazon Managed Service for
Prometheus needs a SigV4 proxy, which can run in ``extraContainers``.

Leave alerts that always fire, such as ``Watchdog``, out of ``unmoor.alertQuery``, and also those
that a drain raises itself.

unmoor asks Thanos and VictoriaMetrics to fail rather than answer in part. Even so, Thanos leaves
out a store that fails its health check without a warning, and a Prometheus that has lost its rules
reports no alert either. The optional ``unmoor.alertHeartbeatQuery`` covers both: an empty result
counts only if that query returns a series. With several clusters behind one server, select this
cluster's ``Watchdog``.

The controller records the result in the annotation ``unmoor.dev/alert-status`` of the settings
ConfigMap. ``plan``, ``explain``, ``check``, ``apply`` and ``sim replay`` read it from there, and
name the series. Without that record, as when the controller runs with ``--observe``, they treat the
query as unanswered. To leave it out of a report, add ``--set settings.unmoor.alertQuery=``.

Workloads that do not recover
-----------------------------

Some failures show only after an eviction. No command starts to drain while the owner of an evicted
pod has not created the new one, for as long as the earlier command waits. As soon as a new pod is
refused or fails, unmoor logs a warning, emits the event ``WorkloadNotRecovered`` and counts the
workload in ``unmoor_workloads_not_recovered``, for which the chart has an alert.

The command ends with the outcome ``NotRecovered``, which ``kubectl get disruptions`` and
``unmoor history`` show. The workload's other nodes then stay, with the reason
``workload-not-recovered``. Once its pods are ready, or you scale it down or delete it, the outcome
becomes ``RecoveredLate`` and the hold ends.

Two or more such workloads suggest a common cause, so they open the circuit breaker
``workloads-not-recovered``. Only empty and unhealthy nodes are then removed, and commands that have
not begun to drain are cancelled. Until a failure is certain, two workloads that have had no ready
pod for a minute, or for their start time, only delay further commands. The breaker closes when the
workloads recover, or when you delete the Disruptions that its event names.

It also closes 30 minutes after the last of those commands, so that two broken workloads cannot stop
a cluster. That time doubles with each further command that fails, up to eight hours. While pods are
refused, the breaker stays open until some new pod in the cluster has become ready, for up to three
days.
"""
