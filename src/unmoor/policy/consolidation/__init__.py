"""Single-node and multi-node consolidation.

One consolidation
-----------------

Two half-empty nodes are replaced by one cheaper node. ``policy/consolidation/search.py`` opens with
the same example in figures. A *candidate* is a node that a method may remove. A *removal* is a set
of candidates with a place for each of their pods, and its *worth* is what it saves less what its
evictions cost. It is a *repack* if it has replacements of chosen types, which may be several.

1. ``reconcile`` in ``lifecycle/disruption/proposer.py`` starts a pass, unless a circuit breaker is
   open. ``propose`` in ``policy/methods/registry.py`` asks each method in turn for a command.
2. ``propose`` in ``policy/consolidation/method.py`` collects the candidates: the nodes that no
   protection (``policy/disruption/holds/``) or budget keeps. If a drift rollout is
   about to resume, it takes only empty ones (``policy/consolidation/rollout_wait.py``). Then
   ``_find_removal`` runs these stages in order.

   - If the last search found nothing, ``settled.py`` repeats it only if a node that has changed
     can go alone.
   - ``search.py`` tries sets of nodes, the most promising first, and finds the pair in steps 3
     to 7. Otherwise ``merges.py`` would try the merges that the search does not propose.
   - ``lookahead.py`` looks for a removal that leaves better room for later ones, and finds none.
   - ``merges.py`` lets further nodes share the replacement, so that no later command has to merge
     them with it. The third node is left out, since it would need as much room as it has.
   - ``splitting.py`` splits a replacement if that keeps replicas apart at about the same price.

3. ``generate_rounds`` in ``policy/consolidation/node_sets.py`` proposes sets of nodes: the two
   together, and each one alone.
4. ``get_max_worth`` in ``policy/consolidation/bounds.py`` gives each set an upper bound on its
   worth, and the search takes the pair first.
5. ``evaluate`` in ``policy/consolidation/evaluation.py`` simulates its removal. One pod fits on
   another node, and the other needs a new one.
6. ``evaluate_outcome`` in ``policy/disruption/worth/removal.py`` keeps the instance types that are
   cheaper, and applies cooldowns and the pool's limits. ``policy/disruption/worth/objective.py``
   weighs the saving against the evictions.
7. No other set can be worth more, so ``check_drain`` in ``policy/consolidation/evaluation.py`` runs
   the checks that are too slow for every set. One applies the backoffs, and
   ``policy/rescheduling/prediction.py`` confirms that kube-scheduler would place both pods.
8. After the remaining stages, ``lifecycle/disruption/record.py`` writes the command as a
   Disruption. From then on, ``determine_situation`` in ``lifecycle/disruption/phases.py`` works out
   its next step, and ``reconcile`` in ``lifecycle/disruption/orchestration.py`` turns that into
   effects. The first step cordons the two nodes.
9. ``validate_command`` in ``policy/orchestration/validation.py`` checks the command on fresh state,
   for which ``policy/consolidation/validation.py`` repeats the evaluation of step 5.
10. ``lifecycle/disruption/replacements.py`` creates the replacement's NodeClaim. Once its node is
    ready, the same evaluation runs again, without prices.
11. The old nodes are drained and deleted (``lifecycle/termination/drain.py``). The command
    then waits for the evicted workloads to be ready again.

Fewer evictions or a lower bill
-------------------------------

A command runs only if it is worth something. Its worth is what it saves for as long as the saving
lasts, less the following costs.

- Each pod that it moves costs ``unmoor.evictionCost``. A pod with a high priority or
  ``karpenter.sh/disruption-cost`` costs more. Without that annotation, its ``pod-deletion-cost``
  counts.
- A pod that unmoor has moved in the last 30 minutes costs at least three times as much. Even in a
  quiet pool, a second move must be repaid within two hours plus the time since the first.
- A repack must repay its moves within two hours, however long its saving lasts, because Karpenter
  would not make them.
- A Job's lost work and a stated restart cost are added, and must be repaid within an hour.
- Its replacements cost three minutes of their price, because they start before the old nodes are
  gone.

Every command lowers the price, so no command can undo another. If a moved pod finds no room and a
node is launched for it, consolidation leaves its workload alone for 30 minutes.

How long a saving lasts
-----------------------

Scaling and rollouts undo any packing, so unmoor estimates for each node how long a saving will
last. The estimate lies between 30 minutes and a day. A busy pool therefore moves pods only for
large savings, while a quiet pool also takes small ones.

- The age of the node's pods. A pod is expected to stay for as long again as it has run, and the
  youngest pods weigh most. A pod that unmoor has moved, or whose creation time is missing or in the
  future, counts like the other pods of the pool.
- The pool's removals in the last two hours. A saving has ended once the pool has launched nodes for
  half of it. If savings ended sooner than the pods suggest, the estimate is the geometric mean of
  the two times.

Without evidence, as in a pool that is minutes old, the estimate is two hours, or less once savings
have been undone. The evidence comes from Pods, NodeClaims and the history of Disruptions, so it
survives a restart and is part of a dump. ``unmoor explain node/NAME`` states it in the line
``horizon``.

Waves
-----

unmoor ranks the nodes by what they cost for what they can hold. A pod counts at the price of the
cheapest capacity that would be launched for it. An on-demand node whose pods could run on spot
therefore goes early, and a node with a discount goes last. Nodes are marked to leave for as long as
that lowers the estimated cost. Pools with the same taints are ranked together.

A wave takes as many of these nodes as the budgets allow, unless fewer of them are worth more. It
may launch no node, one node or several, and it saves money by itself. Each old node is released as
soon as it is empty. By default, a wave's pods may take any free room, so the next wave waits until
they have moved or the wave has stalled, unless you set ``unmoor.maxConcurrentCommands``. The
optional ranking keeps pods away from the nodes that leave later, so a wave counts on their room
only if nothing else is worth running. In standalone mode, several waves then run at once if budgets
and PDBs allow it. Beside Karpenter they do not, because the taints may be lifted at any time. An
empty node that is about to be deleted counts at its price if pods would move to it.

A wave has at most 12 nodes or 15% of the cluster, whichever is more, because old and new nodes are
both paid for while it runs. It moves at most 6,000 pods, and fewer in a cluster of more than 1,000
nodes.

In a small cluster, unmoor looks ahead. It compares the best command with a few others, each
together with the removals that could follow it, so that a small saving does not use up the room
that a larger one needs. This applies while the number of nodes times the number of movable pods is
below about 1,800, and not with commitments or ``unmoor.consolidationOrder``.

Each pass has a budget of work. In a very large cluster, the nodes that it does not reach have the
reason ``next-command``, and take turns in the following passes.

If a search among 200 or more pods finds nothing, it is repeated once settings or pools change, once
the possible saving has grown by 3% of the price, or after five minutes. Until then, the events give
the reasons that it found. ``unmoor explain`` always evaluates a node afresh.

When the search finds nothing and the pass has work to spare, unmoor also tries every pair of the
eight nodes whose unused capacity costs the most, and the nodes that Karpenter would merge.

Before a command launches one replacement, unmoor checks whether a later command would merge that
node with one of the 24 nodes that waste the most. If so, that node joins the command. If a budget
does not allow that, the replacement is made large enough for the next command to delete the node.
If one of unmoor's rules keeps those nodes, ``unmoor explain node`` names the other nodes and the
rule.

Repacking
---------

A wave whose replacements are chosen together with the order of its evictions is called a repack. It
can move pods to spot or to instance types of a better shape, and it follows these rules:

- It is worth running even if every replacement launches as its most expensive type. It is cancelled
  if the launched nodes cost as much as the old ones.
- Each replacement has one zone and one capacity type. It lists the types that are as large as the
  planned one and at most 25% more expensive. If one replacement fails, all are deleted.
- Workloads that need more expensive capacity, such as on-demand, are evicted first. Larger pods and
  those with affinity or topology spread follow. Later pods wait for them even while a PDB slows
  them down, for up to ``timing.workloadRecoveryTimeout``.
- An ordinary replacement that could launch the same single node is preferred, because it leaves the
  cloud more zones and types.
- A node stays out of it if its removal adds no saving, for example because its replacement would be
  identical.
- Empty nodes take no part, because they have their own budget reason.

``unmoor.repack: "false"`` limits every command to one replacement, and ``"true"`` gives
Provisioners waves and repacks too.

Keeping replicas apart
----------------------

A command avoids moving all replicas of a workload onto one node or into one zone, if another
placement costs about the same.

- A replacement is launched outside the zone that has all the other replicas of its pods, if it
  costs at most 15% more there. Otherwise every spot node would be in the cheapest zone.
- Two smaller replacements are launched instead of one that would get all replicas, if they cost at
  most 5% more. Consolidation needs repacking for that.
- Of two commands that are worth about the same, the one that keeps replicas apart runs. Nodes stay
  if joining their replicas would save less than about 5% of their price.

The first two rules also apply to drift, expiration and repair. They never keep a node, and a
command that was cancelled is retried without them. Your own affinities and spread constraints come
first. A larger saving can still put replicas together, so give a workload a topology spread
constraint if it must survive the loss of a node or zone. ``unmoor check`` names the workloads that
would not. This matters most on spot: if the existing spot nodes are all in the cheapest zone, a
workload that moves to them ends up in that zone.

Limiting churn
--------------

A replacement needs known prices, and spot nodes are only deleted, because cheaper spot capacity is
interrupted sooner. With ``unmoor.spotToSpot``, which by default follows Karpenter's feature gate, a
single spot node is replaced if 15 cheaper spot types fit. As in Karpenter, one cheaper type is
enough to merge several nodes into one, while a repack needs 15 types for each replacement. A spot
node is replaced by one of the 15 cheapest types, and never by on-demand. The one exception to these
rules is an on-demand replacement that an unused commitment covers.

Further settings apply in addition to ``unmoor.evictionCost``, but most clusters need none. They
include ``unmoor.minSavingsRatio``, ``unmoor.workloadMoveCooldown``, ``unmoor.instanceTypeCooldown``
and ``unmoor.balanced``.

Provisioners
------------

For v1alpha5 Provisioners, consolidation tries empty nodes, then sets of nodes, and then single
nodes. Candidates are ordered by fewest pods, then earliest expiry, and then lowest pod priority. A
set in another order is taken only if it saves more. The pods must fit on the remaining nodes and at
most one cheaper node, which is never of an outgoing type. A minimum saving and both cooldowns apply
by default, and ``unmoor.evictionCost`` does not.

A settled cluster is not searched again
---------------------------------------

Pod classes, prices and the rows of unchanged nodes survive a change, but no simulation result does.
A search that found nothing is instead remembered until the rules change, the nodes become
noticeably more worth removing, or five minutes pass. Only reasons against a removal are remembered,
so a saving or an event can be late, but no command rests on an old result.
Rejected: proving that each cached result still holds, which took much code and did not cover sets
of nodes.
"""
