"""Computes the plan of ``unmoor plan``.

``build`` assembles the document of ``schema`` in these steps:

1. ``projection`` copies the cluster, and ``what_if`` applies the user's edits.
2. ``planner`` calls the controller's methods in a loop, and applies each command to the projection.
   ``placements`` predicts where the pods land, and ``scale_up`` and ``running_removals`` what
   happens between commands. ``held_taints`` steers pods away from held, drifted nodes. The commands
   that have already started come first, from ``running_commands``.
3. ``commands`` describes each command, with the risks from ``forced_drains``, ``lost_data``,
   ``lost_work`` and ``preferences``.
4. ``lower_bound`` adds its figure, and ``comparisons`` lists the slower estimates, such as
   ``karpenter_estimate`` and the savings of ``blockers``.

Only the first command is what the controller would do now. Plan and run diverge when a node or a
drain is faster or slower than assumed, when the launched type fits a pod that other listed types do
not, or when a pod lands elsewhere. A real scheduler adds random ties, image locality and, above 100
nodes, partial scoring, so two runs of one cluster also differ.
"""
