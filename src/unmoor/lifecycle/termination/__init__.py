"""Node termination: finalizer, drain, eviction and volume detachment.

Node termination
----------------

Deleting a Node or its NodeClaim starts it.

1. Delete the other object; cordon the node and exclude it from load balancers. After a crash: does
   what is missing.
2. Evict pods by UID, tier by tier. After a crash: waits for terminating pods, and evicts the others
   at once. An interrupted eviction may stay in the PDB's ``disruptedPods`` for two minutes.
3. With a deadline, delete pods with the remaining grace. After a crash: pods are still deleted
   before the instance, even after the deadline.
4. Wait for volumes to detach, at most 6 minutes (``timing.volumeDetachTimeout``). After a crash:
   the wait restarts.
5. List the node's pods live; return to 2 if any remain, else terminate the instance. After a crash:
   repeats both. A list is valid for 10 s (``timing.podListTTL``).
6. Remove the Node's finalizer; if pods remain on it, only once the instance has terminated. After a
   crash: repeats 5, or the API server removes the node.
7. Remove the NodeClaim's finalizer. After a crash: terminates once more first.

``unmoor drain`` performs the cordon, steps 2 and 3 and the live list. If it is interrupted, the
node stays cordoned until you run it again or uncordon it.

- The instance is already gone: the Node's finalizer is removed at once.
- The cloud does not find the instance, but the node is alive: the drained node stays until the
  cloud finds it or the kubelet stops reporting.
- Several nodes share the instance: the last one terminates it.
- Several NodeClaims share the instance: the Node's owner moves to another NodeClaim, then the
  deleted one is released.
- The live pod list fails: nothing is terminated; retried every second.
- A watch hangs: live reads find what it hides. It is restarted after 3 silent minutes
  (``timing.watchIdleTimeout``).
- A pod cannot be decoded: its last readable state counts. Without one, it blocks its node until it
  is fixed or deleted, or a deadline passes.
- An unreadable or unidentified Node may belong to the NodeClaim: the instance is kept, and the
  problem reported.
- The node is uncordoned: it is cordoned again.

Draining
--------

A drain evicts ordinary pods first, then ``system-cluster-critical`` pods, and
``system-node-critical`` pods last. It skips per-node pods, and waits up to 6 minutes for volumes to
detach. ``unmoor.loadBalancerWait`` delays the first eviction.

A PDB can block a drain forever, unless the drain has a deadline. The deadline is the shorter of
``terminationGracePeriod`` and ``unmoor.drainDeadline``. As it approaches, grace periods are cut to
the time that is left, even for pods that are already terminating. At the deadline, pods are deleted
despite their PDBs.

unmoor predicts evictions by the rules of the Eviction API, including
``unhealthyPodEvictionPolicy``.

A PDB with ``maxUnavailable`` or a percentage allows nothing if it selects a pod whose owner cannot
be scaled, such as a Job. Use an integer ``minAvailable`` for such pods.

``unmoor drain --dry-run`` also names the pod templates that set ``nodeName``, because their pods
would return to the node.

Waiting for a ready replica
---------------------------

The protection of the last ready replica holds across nodes, commands and restarts, and in
``unmoor apply``. A restart of the controller starts the wait again.
``unmoor.lastReplicaWait: "off"`` disables the wait.

It covers a Deployment with all its ReplicaSets, a ReplicaSet, a StatefulSet, and a custom owner,
for which unmoor counts the pods. It does not cover Jobs, DaemonSets or bare pods. Under a parent
other than a Deployment, such as an Argo Rollout, each ReplicaSet keeps a ready pod of its own,
because preview pods get none of the active Service's traffic. If such a ReplicaSet has only one
replica, a ready pod of any of the parent's ReplicaSets ends its wait.

unmoor does not wait during an interruption, after a manual deletion, or in ``unmoor drain``. An
interruption also ends a wait that has begun. Nor does it wait for a pod that keeps returning to the
node, or for one that needs the rest of a drain deadline for its grace period.

The wait emits the event ``AwaitingReadyReplica``. At its end, a node that stays gets
``DeprovisioningCancelled``, and an eviction emits ``ReadyReplicaTimeout``. In standalone mode, a
node with such a pod is deleted only once the pod may go. If a pod becomes the last replica after
that, a consolidation stalls until another replica is ready or you delete its Disruption. A drain
with a ``terminationGracePeriod`` keeps the pod until that period is nearly over.

Sometimes no new pod can become ready while the old one runs, for example if they share a
ReadWriteOnce volume. Drift and expiration then need the end of their wait. If unmoor can foresee
that pod affinity or topology spread would keep every new pod Pending, it does not consolidate the
node. Drift and expiration go ahead, and the plan names the risk.

At the end of terminationGracePeriod
------------------------------------

Beside Karpenter, unmoor does not delete the blocked pods itself. It deletes the NodeClaim and sets
its annotation ``karpenter.sh/nodeclaim-termination-timestamp`` to the deadline, so that Karpenter
deletes them. If a node is replaced ahead of its expiry, the period begins only at the expiry.
``unmoor apply`` needs a running controller for such a command.

How it works
------------

1. Before a node is launched, unmoor tries the surge's patches as a server-side dry run. If an
   admission policy refuses one, the node stays, and the event ``SurgeFailed`` quotes the policy.
2. The node is cordoned, and its replacements are ready. The drain reaches the pod in the usual
   eviction order.
3. unmoor *releases* the pod: it removes the label ``pod-template-hash``. The ReplicaSet lets go of
   the pod and creates another. Services and PDBs still select the old pod, so it keeps serving. The
   event ``Surging`` reports this.
4. unmoor evicts the old pod (``Surged``) once the Deployment has as many ready replicas without it
   as it had before. A new pod counts after ``minReadySeconds``.

A drain takes its node out of load balancers. If a Service with ``externalTrafficPolicy: Local``
selects the pod and no other replica is ready on a node that stays, the pod surges before that. The
node then remains a target until the new pod has been ready for ``minReadySeconds``, so set that to
the time that your load balancer's health checks need.

An AWS load balancer with IP targets registers a pod some time after it is ready, so a surge alone
does not prevent an outage there. Label the namespace
``elbv2.k8s.aws/pod-readiness-gate-inject=enabled``, so that a pod is ready only once its target is
healthy, or set ``minReadySeconds`` to the time that the registration takes.

A HorizontalPodAutoscaler counts the released pod. If it scales on a metric that does not fall with
more pods, such as memory, it may add replicas during the surge, as it does during a rolling update.
unmoor does not wait for those.

The Deployment does not count the released pod, so with a single replica it shows
``Available=False`` until the new pod is ready. Its PDB may get an ``UnmanagedPods`` warning. Give
alerts on those a delay that is longer than the pod's start. To list the released pods, run
``kubectl get pods -A -l unmoor.dev/surging``.

Pods that cannot surge
----------------------

In the following cases the node stays instead, and ``unmoor explain`` says why:

- The Deployment is in the middle of a rollout.
- The new pod would fit nowhere while the old one runs, for example because of its anti-affinity.
- The annotation has an unknown value, or unmoor lacks a permission.

With ``"best-effort"``, a rollout, a lack of room or a missing permission does not keep the node,
provided that the PDB allows the eviction.

When a surge does not finish
----------------------------

To undo a surge, unmoor restores the label. The ReplicaSet adopts the old pod again and deletes the
surplus one. If the new pod is ready already, unmoor first gives it the lowest
``controller.kubernetes.io/pod-deletion-cost``, so that it is the one to go. If that pod survives,
for example because the Deployment was scaled up, it gets its earlier deletion cost back.

A ReplicaSet ignores PDBs when it deletes a pod, so unmoor does not restore a pod if that would cost
a ready pod that the Deployment needs, or a pod with ``karpenter.sh/do-not-disrupt``. This happens
when rollouts have scaled the old ReplicaSet down. The pod then stays released and keeps serving,
and the event ``SurgeNotUndone`` says why. unmoor evicts it once the Deployment is available without
it, unless it is protected. The same applies if a policy refuses a patch of the undo.

- The new pod is not ready within 10 minutes (``timing.surgeTimeout``), or longer if it is slow: The
  surge is undone, and the node stays with the event ``SurgeFailed``. It is tried again after 15
  minutes, and then after twice as long each time, up to 4 hours. Pods that were already evicted do
  not come back.
- A quota or a webhook refuses the new pod, the patch gets a server error, or a rollout begins
  before the pod's turn: unmoor waits for that to pass, and the surge fails only at the timeout.
- A best-effort surge fails, and the new pod was never created: A PDB with ``maxUnavailable`` or a
  percentage allows nothing while no pod has a controller, so the pod is restored and then evicted.
- Only the leader of a workload is ever ready: Every surge times out. Set the annotation to
  ``"false"`` or ``"best-effort"``.
- You cancel the command, protect the node or run ``unmoor uninstall``: The surge is undone.
- The Deployment rolls out, is scaled down or is deleted: The old pod goes as soon as the Deployment
  does not need it.
- Someone deletes the node beside Karpenter: Karpenter drains it, and may launch a node for the
  released pod. That node stays empty until consolidation removes it.
- A spot warning arrives: The old pod is evicted, and the new one stays.
- The node is drifted or expired, and has a ``terminationGracePeriod``: It must go, so its surges
  are best-effort.
- In standalone mode, the command stalls and the node has a drain deadline: The node is deleted so
  that the deadline starts, and its remaining surges are best-effort.
- unmoor restarts, or another replica takes over: The surge continues, since all its state is on the
  pod.
- ``unmoor drain --surge`` fails or is interrupted: It undoes the surge, or names the pod that must
  stay released. In that case, or if it was killed, run it again; a running controller also takes
  over after the timeout.

The metrics ``unmoor_surges_started_total`` and ``unmoor_surges_undone_total`` count the surges.

Unready pods under a PDB
------------------------

A broken node makes its pods unready, and the Eviction API then refuses to evict them while their
PDB is short of ready pods. They would stay unready for as long as the node stays, so a PDB that
protects no ready pod on the node does not block its repair.

The drain evicts every other pod first. If these stay unready for another minute
(``timing.unreadyPodTimeout``), or for the NodeClaim's ``terminationGracePeriod`` if that is
shorter, it deletes them with their own grace period. Beside Karpenter, unmoor deletes the NodeClaim
and gives it a termination time, so that Karpenter deletes them. ``unmoor plan`` names each such
pod.

If the PDB of a ready pod allows nothing only because of unready pods on the same node, the repair
goes ahead when those can be evicted, and the ready pod waits for their replacements. In standalone
mode, that needs a drain without a deadline. Failing that, a node that matches a rule is drained if
it has a ``terminationGracePeriod`` and no other deadline. The PDB protects the ready pod for that
period, and the drain then deletes it with the unready ones. Otherwise the repair is held, and the
message names the pods to delete.
"""
