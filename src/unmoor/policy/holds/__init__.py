"""The rules that hold a node which a method would remove.

``table`` lists every rule, with what it does at each stage of a command. ``find`` runs the table,
for proposals, validation, the three drains and the reports. The other modules have the checks,
which read their facts from the packages below. ``table`` has the steps to add a rule.

``held_drains`` applies the decisions of ``drain.table`` to the nodes of a command, and
``expiry_forecast`` finds the held nodes that Karpenter will delete before they are replaced.
``deadline_overrides`` says what gives way to a pool's deadline, and ``deadline_schedule`` when.

A hold reaches no further than its evidence. One workload holds its own nodes, and one template its
pool. Only the user, or a cause that shows in several workloads or on many nodes, holds the cluster.

These decisions are outside the table:

- Whether a method wants a node at all, which its ``should_disrupt`` decides.
- Fit, prices and the backoff of a failing replacement, which judge a whole command; see
  ``policy.selection`` and ``policy.cost``.
- The timers of a surge and of a last replica, which keep state during a drain.
"""
