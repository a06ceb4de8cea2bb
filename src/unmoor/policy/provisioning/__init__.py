"""Pending pods, nominations, reservations and available offerings.

Fields
------

- ``requirements``: The operators ``Gte`` and ``Lte`` work too.
- ``minValues``: unmoor packs pods so that the instance types of each NodeClaim have at least this
  many values. For consolidation, only the cheaper types count. A pod that fits too few types stays
  pending.
- ``limits``: They cap the total capacity of the NodeClaims, and ``nodes`` caps their number.
  NodeClaims that are being removed do not count, although ``status.resources`` includes them. Until
  it is launched, a NodeClaim counts as its largest possible type.
- ``replicas``: This makes the pool static.
- ``consolidateAfter``: It counts from the NodeClaim's ``lastPodEventTime``. When it has passed, the
  NodeClaim gets the condition ``Consolidatable``.
- ``expireAfter``, ``terminationGracePeriod``: They are copied to each NodeClaim, so editing them
  causes drift. With ``terminationGracePeriod``, PDBs and protected pods only delay expiration and
  drift.

If a pool's ``limits`` or ``minValues`` rule out a launch, unmoor tries the next pool by weight,
both for replacements and for pending pods. If ``minValues`` or ``limits.nodes`` rule out the last
pool, the node stays with the reason ``pool-bound``.

Static pools
------------

A pool with ``replicas`` keeps that many nodes. It is never consolidated, and launches no node for
pending pods. When you lower the number, unmoor removes unlaunched and empty nodes first and
protected ones last, regardless of budgets. In a static pool, ``limits.nodes`` includes the nodes
that are being removed, so it must leave room for a replacement.

Status
------

A pool is ``Ready`` if ``ValidationSucceeded`` and ``NodeClassReady`` are true. Otherwise it
launches nothing. On AWS, unmoor leaves a pool alone if its class is not an EC2NodeClass. The
conditions ``Launched``, ``Registered`` and ``Initialized`` of a NodeClaim are ``Unknown``, with a
reason, until they become true.

A pool backs off for a while after a lack of capacity, API errors, or nodes that never became ready.
That does not show in the pool's status. Look at the events of the pending pods, or for
``provisioner-skipped`` in the log.

A node joins with the taint ``karpenter.sh/unregistered``, and gets ``karpenter.sh/disrupted`` when
it is deleted. A pod with ``karpenter.sh/do-not-disrupt`` stays on a deleted node until the drain
deadline requires its eviction, or a spot warning arrives.

Requirements and taints
-----------------------

- All requirements must hold, and the pool's ``labels`` count as requirements too. If a requirement
  allows several values for a custom label, the node gets the value that a pod asks for, or else the
  first one in alphabetical order.
- Keys in Karpenter's own label domains are reserved, except for the well-known labels.
- A pod goes to the matching pool with the highest ``weight`` (1 to 100), regardless of price. Among
  NodePools of equal weight, the name that comes last in the alphabet wins, as in Karpenter. Among
  Provisioners and node groups, the first name wins. If no pool matches, the pod's
  ``FailedScheduling`` event gives the reason for each.
- A NodeClaim lists up to 60 instance types, cheapest first, and the cloud picks one of them.
- Pods must tolerate the pool's ``taints``. A ``PreferNoSchedule`` taint makes the pool a last
  resort.
- Pods do not have to tolerate ``startupTaints``, but your own agent must remove those before the
  node counts as initialized. If that takes more than 2 minutes, the waiting pods get the event
  ``AwaitingStartupTaint``.
- Labels, annotations and taints are copied to the node once, when it registers. Later edits cause
  drift.

What a new node has
-------------------

Provisioning, consolidation and plans all predict the properties of a new node as follows. unmoor
does not read user data, so if you set kubelet limits there, repeat them in the ``kubelet`` field of
the EC2NodeClass.

- Number of pods: It is ``maxPods`` if you set that. Otherwise it follows from the type's network
  interfaces, less ``aws.reservedENIs``. On Windows, or without ``aws.enableENILimitedPodDensity``,
  it is 110. ``podsPerCore`` can lower it, except on Bottlerocket.
- CPU and memory: They are those of the type, less ``aws.vmMemoryOverheadPercent``,
  ``kubeReserved``, ``systemReserved`` and the eviction threshold.
- Ephemeral storage: It is the size of the block device ``/dev/xvda`` on AL2 and AL2023,
  ``/dev/xvdb`` on Bottlerocket, ``/dev/sda1`` on Windows and Ubuntu, or the last device for Custom.
  The default is 20Gi, or 50Gi on Windows.
- Instance types and zones: A type needs a matching image, and a zone needs a matching subnet. The
  label ``topology.k8s.aws/zone-id`` is supported.
- Operating system: It follows from the AMI family. For Custom or a launch template, it follows from
  the ``kubernetes.io/os`` requirement. Windows runs only on amd64, and is priced like Linux.
- Attachable volumes: If the pool has nodes of that type, their CSINode limit is used. Otherwise it
  is the EBS limit less any extra block devices, and at most the lowest CSINode limit in the pool.
- ``vpc.amazonaws.com/pod-eni``: With ``aws.enablePodENI``, it is the number of branch interfaces of
  the type.

Differences from Karpenter in standalone mode
---------------------------------------------

- A command cordons its nodes, and adds the taint ``karpenter.sh/disrupted`` only when it deletes
  them. Pods that tolerate that taint are evicted too.
- A NodeClaim whose node class is not ready waits for it, until the registration timeout.
- A NodeClaim is deleted as soon as the cloud confirms that its instance is gone. A node that has
  not registered yet is drained like any other.
- A node of a static pool is replaced by one that is at least as large, if the pool allows such a
  type.
- If a node's instance type is no longer offered, that does not count as drift.
- Taints in ``readiness.k8s.io`` must be listed in the pool's ``startupTaints``.
- NodeClaims also get the conditions ``Empty`` and ``Expired``. unmoor does not write the conditions
  ``Drained``, ``VolumesDetached``, ``DisruptionReason``, ``ConsistentStateFound`` or
  ``NodeRegistrationHealthy``, and ``InstanceTerminating`` only if the Node has to stay.
- The metrics have the names that they had in Karpenter 0.30.

The numbered rulings list the smaller differences.
"""
