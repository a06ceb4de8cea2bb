"""Runs unmoor on a dump in a simulated cluster, in virtual time.

Comparing with Karpenter
------------------------

Besides spend, evictions and downtime, the report shows the pods that are left pending, and the
shares of replicated workloads on one node or in one zone, averaged over time, since these can make
a cluster look cheap. With commitments, it compares the bill too. ``--packing`` adds what a
scheduler that packs would save.

``-o html`` adds a chart of the price over time. The JSON has ``summary``, ``measures``,
``cleanup``, ``cautions``, ``notes``, the reports under ``karpenter``, ``otherPolicy`` and
``unmoor``, and optionally ``packing``. Each measure has a figure under the same three keys, and its
``winner`` is ``tie`` for "about the same".

The replays run in parallel processes. ``--set`` changes the cluster for all of them, and
``--expect`` checks the one under unmoor. Of unmoor's settings, the model only reads ``aws.*``,
``unmoor.spotToSpot`` and ``unmoor.preferencePolicy``. The exit code does not depend on the winner.

- If the input has some or all pools adopted: Karpenter gets all of them back, without unmoor's
  commands and taints. In the other replay, all are adopted.
- If the input has nodes without a price: The costs leave them out. If either controller launches or
  removes such a node, only the other measures have a winner.
- If the input has a pause, or observe mode in an adopted pool: It stops only unmoor, and the report
  says so.
- If the input has no NodePools, or any Provisioner: There is no comparison, and the error names the
  cause.

The first cleanup
-----------------

Each controller begins by removing the waste that the cluster has, so the report also shows the
spend and the evictions after that cleanup. A controller's cleanup ends once it pauses its evictions
for five minutes. After the first half hour, it also ends once five minutes have no higher rate of
evictions than the rest of the replay. All replays are split where the last cleanup ends. If the
replay is too short for that, the report says so.

If unmoor's cleanup took more evictions or money than that of the better policy, the report says
when that is repaid, counted from the start. A time beyond the end of the replay assumes that the
rates after the cleanup continue. Use ``--hours 24`` to see what a day costs.

Recorded demand
---------------

unmoor reads ``kube_deployment_spec_replicas`` and ``kube_statefulset_replicas`` for every minute,
six hours at a time, so Prometheus' limit on points does not apply. If several pods of
kube-state-metrics report a workload, the highest count is used. If the server holds several
clusters, select one with ``--demand 'prometheus{cluster="prod"}'``. The
``--prometheus-token-file``, ``--prometheus-header`` and ``--prometheus-headers-file`` flags are
those of ``unmoor run``.

Add a column ``kind`` if two workloads of a namespace have the same name. A file may also have a
column ``time`` and one column for each workload, with a title such as ``shop/web``. It is read as
spreadsheets save it, with any common separator, title rows and local date formats. Times may also
be Unix seconds or milliseconds, and are in UTC unless they name an offset.

The recording starts at the time of the dump, so each workload is first scaled to its earliest
count. A new pod is a copy of one in the dump, and a new pod of a StatefulSet gets its own volumes.
Only replica counts are replayed, so requests stay as in the dump, and there are no rollouts or new
Jobs.

- If the recording has no samples of a workload: The workload keeps its size, and does not count as
  covered.
- If the recording has a workload that has no pod in the dump: It is left out, and a note names it.
  If that holds for all of them, the replay fails.
- If the recording has gaps or empty cells: The workload keeps its size until its next sample. A
  note names the gaps of ten minutes or more.
- If the recording has two counts for one workload and time: The highest is used, and a note names
  the workload if two rows of a file differ.
- If the recording has less time in Prometheus than ``--hours``: The replay is shorter, and a note
  says so.
- If the recording has a value with two meanings, such as the date ``01/02/2027`` or the count
  ``1,000``: The error names its row, unless other rows settle the order of day and month.

Report
------

``priceSeries`` has the nodes, the hourly price, the spend and the evictions for each minute. To
limit its memory, a replay of more than a week takes fewer samples, and only the first 20,000
commands and violations are listed. The counts are always complete.

The report also shows each time that unmoor harmed a workload. Karpenter's evictions count only on
nodes that unmoor deleted. The JSON lists those cases in ``violations``, and counts them by kind
under the key ``wishes``, whose name is kept for compatibility.

Slow and broken workloads
-------------------------

Pods start in a replay as the dump shows, and so they do in a cluster that you load with
``unmoor sim up --load``.

- The dump shows pods that needed some time to become ready: New pods of the workload need the
  median of those times, and at least the initial delay of their probes, but at most six hours. A
  pod that became ready after more than an hour counts only if its startup probe allows that. Other
  pods start within 5 s.
- The dump shows a pod that is not ready, and is past its workload's start time or has an error such
  as ``ImagePullBackOff``: It stays that way, and so does its replacement on another node. Without
  an error, a Pending pod gets ten more minutes.
- The dump shows a pod whose image or configuration is missing, or a pod of a ReplicaSet that has
  never been ready: No new pod of the workload starts, unless a newer one is ready already.
- The dump shows a ReplicaSet with the condition ``ReplicaFailure``: Its pods are refused. If the
  cause is a full quota, it can replace a pod once that is gone.
- The dump shows a node on which the pods of several workloads get no sandbox: No pod starts there.
  Those pods start if they move.
- The dump shows a pod with a local volume: It stays Pending once its node is gone.

To rehearse such a failure, add one of the simulator's annotations to a workload, either in the dump
or with kubectl. For example, ``sim.unmoor.dev/stuck=ImagePullBackOff`` on a Deployment leaves its
running pods alone and keeps new ones from starting. The others are
``sim.unmoor.dev/start-seconds``, ``sim.unmoor.dev/refuse-pods`` and ``sim.unmoor.dev/pod-quota``.

Simplifications
---------------

- An evicted pod that has a controller is replaced by a copy. A dump's pods stop within 5 s unless
  ``sim.unmoor.dev/stop-seconds`` says otherwise, so drains are faster than in a plan.
- If the owner of some pods is not in the input, their number stays the same.
- New nodes get copies of the per-node pods, except those of a built-in DaemonSet that is not in the
  input.
- Nodes that are not ready stay that way. The cloud never runs out of capacity, and puts a new node
  into any of the zones in which it is cheapest.
- Custom scheduler names and the finalizers of other controllers are dropped. Startup taints are
  removed when the node is ready.
- In a dump, the rollouts of Deployments do not advance, and a Job's pod finishes only if the
  annotation ``sim.unmoor.dev/run-seconds`` gives its duration. There are no autoscalers and no
  preemption, and webhooks show only in the refusals above.

In Python, ``unmoor.app.replay.world.Restored`` gives you this simulated cluster without the report.
It is set up for standalone mode unless you pass ``mode="beside"`` or ``mode="karpenter"``.
"""
