"""A model of Karpenter v1, which follows its documented and measured behaviour.

What it does
------------

In every pool, it launches nodes for pending pods, launches the NodeClaims that unmoor creates,
marks drift, and deletes nodes at ``expireAfter``. It drains and terminates whatever is deleted, and
it holds Karpenter's Lease. While any NodeClaim has no instance, it neither provisions nor disrupts.
A Node stays until its instance has terminated, but counts in no budget meanwhile.

Every ten seconds, it tries these methods in order, within the pool's budgets. An adopted pool has a
budget of zero, so it is left alone. Once no object or budget has changed for a minute, the model
searches only every 15 minutes until the next change, which saves CPU time.

1. It deletes empty nodes.
2. It replaces one drifted node, at any price.
3. It sorts the nodes by their price per pod, and removes as many from the start of that list as
   need at most one cheaper replacement.
4. It removes the first node that can be deleted, or replaced with a cheaper one.

Except for drift, it waits 15 seconds and checks the command again. It then taints the nodes, waits
for the replacements, and deletes the NodeClaims. It takes any saving at list prices, and plans no
pod onto a node that is still within its ``consolidateAfter``. It plans with the requests of the
running pods, whatever their templates request. It needs room for a bare pod too, although nothing
recreates one.

It ignores unmoor's annotations and settings, except for the ``aws.*`` settings, which describe the
cloud. In a replay it follows the options of the cluster's Karpenter. Where those are unknown,
``unmoor.spotToSpot`` and ``unmoor.preferencePolicy`` stand for them.

The policy Balanced
-------------------

In a pool with ``consolidationPolicy: Balanced``, the model divides the share of the pool's price
that a command saves by the share of the pool's disruption cost that it causes, and requires at
least 0.5. Each node costs 1, and each of its pods adds 1, adjusted for its priority and its
deletion cost. DaemonSet pods add nothing, and empty nodes are always deleted. ``make soak``
compares this with real Karpenter, on cases just above and below the threshold.

Where it differs
----------------

The model uses unmoor's scheduling engine, and unmoor's controllers for launches and drains. It
differs from Karpenter in these ways:

- A search takes a few simulated seconds at any size. Real Karpenter slows down on clusters of
  several hundred nodes, and on busy cores.
- It shares the limits of unmoor's simulation, and it launches nodes for pods with resource claims,
  which Karpenter ignores by default.
- It does not evict DaemonSet pods. It handles interruptions and failed launches as standalone mode
  does.
- It does not repair nodes, and no node drifts merely because its instance type is no longer
  offered.
- It publishes no events or metrics, and keeps its state in annotations that start with
  ``sim.unmoor.dev/karpenter-``.
"""
