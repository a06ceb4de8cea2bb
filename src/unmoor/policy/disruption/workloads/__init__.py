"""What the pods of a node would lose in an eviction.

What the rule covers
--------------------

- ``running-work``. The node waits because: An eviction would fail a Job or lose work, or cut a
  pod's shutdown short. After the deadline: The pods are evicted.
- ``gang``. The node waits because: Another node of its gang cannot go yet. After the deadline: The
  node goes without that one.
- ``pod-window``. The node waits because: The windows of its pods are invalid, or never overlap with
  each other and the pool's. After the deadline: The pods are evicted outside their windows.
- ``scheduler-not-simulated``. The node waits because: A pod has another ``schedulerName``. After
  the deadline: The replacement is sized by kube-scheduler's rules.
- ``workload-not-recovered``. The node waits because: Pods that an earlier command evicted have not
  come back. After the deadline: The workload's other pods are evicted too.
- ``pods-cannot-start``. The node waits because: A pod's successor would fail. After the deadline:
  The pod is evicted, and does not come back until you fix the workload.
- ``last-replica``. The node waits because: A pod is the last serving replica, and no other one is
  starting. After the deadline: The pod is evicted after ``unmoor.lastReplicaWait``.
- ``no-place``. The node waits because: A pod has a resource claim or a selector that is not
  simulated. After the deadline: The pod gets a new node of the same instance type. If the pool no
  longer offers that type, it gets one with at least as many GPUs and accelerators.
- ``no-place``. The node waits because: A pod's template has scheduling gates or a ``nodeName``.
  After the deadline: The replacement is sized as if it had none.
- ``no-place``. The node waits because: A pod has a generic ephemeral volume on a local disk, and
  the place of the next one is unknown. After the deadline: The replacement is sized without the
  volume.
- ``local-volume``. The node waits because: A pod has a ``local`` or ``hostPath`` volume, and you
  have set the limit. After the deadline: The replacement is sized without the volume, and its data
  is lost with the node.
- ``no-place``. The node waits because: All pods fit, but unmoor predicts that one would stay
  Pending, or that a PDB and a topology constraint would deadlock. After the deadline: The drain
  starts anyway.
- ``no-place``. The node waits because: A pod on an unhealthy node of a NodePool, or on an expired
  one in standalone mode, fits on no other node and on none that a pool allows. After the deadline:
  The other pods get their replacement first, and that pod stays Pending.

The deadline
------------

When one of these causes first keeps a node, the node gets the event ``WaitDeadlineSet``, which
gives the deadline and the cause. The annotation ``unmoor.dev/waiting-since`` stores that moment, so
a restart or a failover does not change the deadline. It stays until the node is no longer due, even
if the cause changes. If you change ``unmoor.maxWait``, the deadlines of waiting nodes move with it.
If the annotation is not an RFC 3339 time, or lies more than an hour in the future, the wait starts
again.

- For running work, a ``terminationGracePeriod`` counts from the taint that keeps new pods away and
  its event ``WaitingForPods``. The pods are evicted early enough to stop within the period.
- For a node that is replaced ahead of its expiry, the wait counts from that expiry.
- Karpenter deletes a node at ``expireAfter``. Beside it, a wait therefore ends ten minutes before
  that at the latest, so that the pods still get their replacement first. If your Jobs run for
  longer than two hours, raise ``unmoor.expirationLeadTime``.

``unmoor plan`` and ``unmoor explain node/NAME`` show the deadline, and ``unmoor plan --wait 80h``
shows what happens after it.

Local volumes
-------------

A PersistentVolume is local if each term of its node affinity names single nodes, by their hostname,
their name or a label that only one node has. Its data is lost with the node, so no default deadline
applies to a node with a local volume, whichever cause began its wait. That includes repair and the
annotation ``unmoor.dev/replace``.

- The volume is of the type ``local`` or ``hostPath``, is tied to a hostname, and is in use. By
  default: The node stays. If you set ``terminationGracePeriod`` or ``unmoor.maxWait``: The node
  goes at the deadline, but only one node of a workload at a time.
- The volume is any other local volume in use, such as one of a CSI driver. By default: The node
  stays. If you set ``terminationGracePeriod`` or ``unmoor.maxWait``: The node stays. Karpenter
  cannot schedule such a pod either.
- The volume is not in use, because its pod has finished or its StatefulSet was scaled down. By
  default: It does not keep the node, as under Karpenter. A wait for another cause has no deadline.
  If you set ``terminationGracePeriod`` or ``unmoor.maxWait``: It does not keep the node.
- The volume is a generic ephemeral volume. By default: It holds no lasting data, so the default
  applies. If you set ``terminationGracePeriod`` or ``unmoor.maxWait``: The limit applies.

A volume is also in use while its pod restarts or is Pending, and consolidation leaves its node
alone then too. If the volume names another node on which the pod fits, the pod simply moves. To
keep an unused volume, annotate its node with ``karpenter.sh/do-not-disrupt=true``. A plan lists
every local volume that it destroys as the risk ``data-lost``, and ``unmoor apply`` refuses to
destroy one in use that the plan does not list. The plan's first line names the loss beside the
saving, which may last only while the pod is Pending. A workload that keeps other replicas does not
count as down.

A node that stays gets the event ``DeprovisioningBlocked``. ``unmoor explain``, ``unmoor plan`` and
``unmoor check`` name it, and the alert ``UnmoorLocalVolumeKeepsNode`` fires after an hour. Move the
data or give it up, and then delete the node.

Beside Karpenter, the node is still deleted with its data at ``expireAfter``. unmoor cannot prevent
that, and ``unmoor check`` gives the time. Use ``expireAfter: Never`` for pools with local data.

Which pods keep their node
--------------------------

A pod *runs to completion* if a Job owns it, or if its ``restartPolicy`` is ``Never`` or
``OnFailure``. That includes workflow steps, Spark drivers and CI runners.

- An eviction would fail its Job, because of ``backoffLimit``, ``backoffLimitPerIndex`` or
  ``podFailurePolicy``. Consolidation: waits. Drift and expiration: wait.
- It is one of the last workers of a work queue: its Job has no ``completions``, and one of its pods
  has succeeded. Consolidation: waits. Drift and expiration: wait.
- Its Job has ``activeDeadlineSeconds``, and a restart would use over a tenth of the time left. A
  restart counts as the pod's age plus five minutes. Consolidation: waits. Drift and expiration:
  wait.
- It runs to completion without a Job, so it may not run again. Consolidation: waits. Drift and
  expiration: wait.
- It runs to completion in a gang. Consolidation: waits. Drift and expiration: wait.
- It keeps running, in a gang that spans several nodes. Consolidation: keeps the node. Drift and
  expiration: replace the gang's nodes together.
- It is terminating, and the drain deadline would cut its grace period short. Consolidation: waits.
  Drift and expiration: wait, unless the node has a ``terminationGracePeriod``.
- Its Job would run it again. Consolidation: counts the lost work as a cost. Drift and expiration:
  evict it.

Nothing waits for a pod that has no work which could finish, and moving it costs nothing:

- Its node has not been Ready for five minutes.
- It has been Pending on its node for 15 minutes without a working container, for example because of
  a missing image, Secret or volume, or an init container that has restarted more than six times.
  The ``wait`` container of Argo Workflows does not count here.
- Its own containers ended 15 minutes ago, and only sidecars still run. A sidecar is a container
  that its Job's template does not have, or a well-known one such as ``istio-proxy``.

The nodes of a command share the retries that a Job has left, so they do not fail it together
either. Interruptions, ``unmoor drain`` and a node that you delete do not wait for work to finish.
Repair waits as drift does.

- ``auto`` (default): The list above applies to NodePools. The pods on Provisioners are evicted like
  any others.
- ``wait``: The list above applies to every pool, and every pod that runs to completion is waited
  for.
- ``evict``: No node waits, gangs are ignored, and lost work costs nothing. Only
  ``unmoor.dev/restart-cost`` still counts.

Drifted and expired nodes
-------------------------

On a busy cluster, the next Job would arrive before the last one ends, and the node would never go.
So a drifted or expired node that only its pods keep gets the taint
``unmoor.dev/waiting-for-pods:NoSchedule`` and the event ``WaitingForPods``. Its pods keep running,
new ones go elsewhere, and the node is replaced when the work has finished. The same applies to pods
with ``karpenter.sh/do-not-disrupt``.

- The deadline. Every wait ends. If a PDB or an annotation also holds a node with a
  ``terminationGracePeriod``, its drain starts at once and waits for the work until the same period
  ends.
- The cap. Waiting nodes use no disruption budget. Instead, ``unmoor.maxWaitingRatio`` (0.1) limits
  them to a share of each pool, rounded up. The nodes of a gang count as one. Nodes whose pods will
  finish come first. With 0, drift and expiration taint no node, and a ``terminationGracePeriod``
  counts from when the node drifted or expired. In each pool, one node that is due for repair waits
  in addition to the cap.
- No wait without a removal. A node starts to wait only while its budgets and windows allow its
  method. It loses the taint if it is no longer due, if you pause it, or if its rollout halts.
- No taint for a pod that stays. A protected pod of a Deployment or StatefulSet keeps its node with
  or without the taint, so that node goes on taking pods. The same holds for a protected pod that
  should finish but has run for longer than ``unmoor.maxWait`` (at least 72 hours), and for a timed
  protection that ends later than that from now. An unhealthy node is tainted all the same, unless
  its pool is static or at its limits.

The taint does not keep out a pod that can run only on that node. While such a pod is missing,
unmoor changes the taint's effect to ``PreferNoSchedule``, for a minute at most. Another pod can
land on the node during that time, but the deadline stays the same. This applies to:

- The pod of a DaemonSet, for example during its update. If it is not bound in time, the node gets
  the event ``DaemonSetPodMissing``. To avoid this, let your DaemonSets tolerate
  ``unmoor.dev/waiting-for-pods``.
- An unschedulable pod that is tied to the node by its hostname, a pod affinity or a local volume,
  such as the next task of a pipeline.
- Any other pod that fits on the node, and has found no other one for ten minutes.

To give a node back to the scheduler, pause it, since unmoor restores a taint that you remove.

Gangs
-----

Two or more running pods of a namespace form a gang if they have the same value in one of these
places:

- Kubernetes: ``spec.schedulingGroup.podGroupName``.
- LeaderWorkerSet: the label ``leaderworkerset.sigs.k8s.io/group-key``.
- JobSet: the label ``jobset.sigs.k8s.io/jobset-name``.
- Kueue: the label ``kueue.x-k8s.io/pod-group-name``.
- Coscheduling: the label ``scheduling.x-k8s.io/pod-group``.
- Volcano: the annotation ``scheduling.k8s.io/group-name``.

A group whose PodGroup needs only one pod is not a gang. That is the case with ``minMember: 1``,
``minCount: 1`` or the ``basic`` policy, and for the PodGroup that Volcano creates for an ordinary
Deployment. Any other group counts as a gang if unmoor cannot read its PodGroup.

Drift and expiration take all due nodes of a gang in one command, even as a canary, so that the gang
restarts once. If one of those nodes is blocked, the others stay too, unless they have a
``terminationGracePeriod``. A gang takes several commands if it has more nodes than the budget
allows, if its nodes cannot be drained together, if they span domains of a topology key, or if its
pool is static. Its pods on nodes that are not due are not evicted.

How long a new pod may need
---------------------------

A new pod gets one and a half times as long as the slowest running pod of its owner needed to become
ready, or else as long as its startup and readiness probes allow plus one minute, whichever is
longer. No pod gets more than two hours.

- For another replica, before it evicts the last one. For at least: 5 minutes. Setting:
  ``unmoor.lastReplicaWait``.
- For moved pods, before a command gives up or a rollout halts. For at least: 10 minutes. Setting:
  ``timing.workloadRecoveryTimeout``.
- For the new pod of a surge. For at least: 10 minutes. Setting: ``timing.surgeTimeout``.
- For a drain to make progress, before it is marked as stalled. For at least: 10 minutes. Setting:
  ``timing.drainStallTimeout``.

For example, if the running pods needed eight minutes, each of these waits lasts twelve.
``unmoor explain pod/NAMESPACE/NAME`` states the waits for one pod. If you set one of the settings,
its value applies as it is, and ``unmoor check`` names the workloads that need longer.

A pod shows only when its readiness last changed. So a pod whose container has restarted, or that
became ready more than two hours after its start, is not measured.

Pods that would not come back
-----------------------------

A serving pod keeps its node, with the reason ``pods-cannot-start``, if the cluster already shows
that its successor would fail:

- Its ReplicaSet lacks pods and has the condition ``ReplicaFailure``, because admission or a quota
  refuses them. A StatefulSet has no such condition, so it counts as refused if it lacks pods
  although all the others have been ready for five minutes.
- The newer pods of its owner fail. They report an error such as ``ImagePullBackOff`` or
  ``CrashLoopBackOff``, or have been unready for longer than their start time and five minutes. A
  failing pod is ignored once at least as many newer pods are ready as have failed. For a missing
  image, Secret or ConfigMap, more must be ready.
- Its StatefulSet creates pods in order, and a pod with a lower ordinal fails or has no node.

Only the pod's own ReplicaSet counts, so a Deployment whose new revision is stuck keeps no node for
its old pods, except for its last serving replica. Newer pods that have no node, or whose node is at
fault, do not count either.

Consolidation keeps such a node until the workload is fixed. Drift, expiration and repair keep it
until its wait ends, and the plan then has the risk ``cannot-start``. If the failure appears during
a drain, the remaining pods stay, and after a minute the drain is cancelled and the node takes pods
again.

The last serving replica
------------------------

A replica serves if it is Ready and its zone is not in a zonal shift. If a workload has two or more
replicas, a command evicts its last serving pod only once another one serves on a node that stays.

If none does in time, the command is cancelled for that node, and the pod keeps running. A node that
has such a pod is not chosen again, and has the reason ``last-replica``. Consolidation makes no
exception. The other methods evict the pod after ``unmoor.lastReplicaWait`` in these cases:

- The node's wait has ended, or the node is being repaired.
- A hard topology constraint may keep another replica Pending until the old pod is gone.
- You have set ``unmoor.lastReplicaWait``, and nothing shows that the successor would fail.

If a node's drain is cancelled like that more than once, unmoor waits 15 minutes before it tries
again, and then twice as long each time, up to four hours. The replica count of a custom owner is
unknown, so it counts as replicated for four hours after it has failed to replace an evicted pod.

A workload with a single replica is down while its pod moves. To prevent that, let it surge, give it
a second replica, or annotate its pod with ``karpenter.sh/do-not-disrupt``.
"""
