"""Pending pods, nominations, reservations and available offerings.

- ``pending_pods`` and ``buffers`` say which pods need room.
- ``nomination`` and ``reservations`` say which room is already promised, and ``unready_nodes``
  which cannot be relied on.
- ``offerings``, ``launch_failures`` and ``pool_rules`` say what a pool may launch now, and
  ``resource_usage`` sums up what it has. Beside Karpenter, ``limits`` checks a replacement against
  the pool's limits.

``lifecycle/provisioning`` launches nodes by these rules, and the disruption methods simulate with
them.
"""
