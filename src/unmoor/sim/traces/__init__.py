"""Seeded traces: the workloads of a cluster, and how they scale and deploy over time.

``generator`` draws a trace as plain data. ``objects`` turns it into manifests and API calls, which
are the same for a simulated and a real cluster. ``spot_market`` does both for spot nodes.

The cluster has one NodePool, ``default``, with ``consolidateAfter: 1m`` and a budget of 10%. By
default it runs 120 Deployments. The model of Karpenter provisions them with consolidation off, five
at a time. ``--hours 24`` replays a whole day, and the performance page has measured results. The
seed decides the workloads, their events, the spot market and the starting hour. ``services`` and
``openb`` behave as follows:

- 30% of the Deployments have one replica. Half of the others have a PDB with ``maxUnavailable: 1``.
  Half of all workloads may run on spot.
- Demand follows the day, between 70 and 130% of its mean, with noise for each workload. Replicas
  follow it as they would under a HorizontalPodAutoscaler.
- Each Deployment is rolled out every six hours on average.
- With 120 Deployments, a pod with ``karpenter.sh/do-not-disrupt`` starts about every two minutes,
  and runs for two to eight minutes.
- 30% of the Deployments have a preferred anti-affinity between their own pods on a node, and 20%
  have a ``ScheduleAnyway`` spread over the zones.
- From the start of the trace, new pods of 20% of the Deployments need 30 to 180 seconds to become
  ready. Their startup probes allow twice that. The pods of 25% take 20 to 28 seconds to stop, and
  those of another 3% take two to five minutes, within a grace period of ten.
- A type's spot price is 30 to 60% of its on-demand price, and differs by up to a fifth of that in
  each zone. Both controllers know these prices, and ``--prices`` applies on top of them.
- A spot node is interrupted after a day on average, often together with others of its type and
  zone. Its NodeClaim is deleted, and the pods that are still there two minutes later are killed.
  The evictions and the downtime that follow count under both controllers.

These shares, prices and rates are assumptions, not measurements of real clusters.

- ``services``. Pod sizes: up to 4 CPUs and 16 GiB. Instance types: ``c6a``, ``m5`` and ``r6a``,
  from ``large`` to ``4xlarge``.
- ``openb``. Pod sizes: up to 32 CPUs and 256 GiB, from the openb production trace (Alibaba, 2023),
  without its GPUs. Instance types: the same families, from ``4xlarge`` to ``24xlarge``.
- ``wide`` is ``services`` with every x86 type of the categories c, m and r in generations 6 to 8.
  Its DaemonSets request half a CPU instead of a tenth. ``wide-on-demand`` is that without spot.

``quiet`` has the pod sizes and types of ``services``. A tenth of the replicated workloads scale, a
Deployment is rolled out every 60 days on average, and a protected pod starts about once an hour. A
spot node lasts 30 days on average. Most pods are weeks old. A fifth of the workloads got new
requests, mostly lower ones, twelve hours before the start and after their nodes were launched.

``broken`` is ``services`` with the same seed, except that one workload in twenty breaks for good at
the start. In turn, these workloads lose their image while one pod still serves, have their new pods
refused while one still serves, or never become ready.
"""
