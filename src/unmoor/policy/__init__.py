"""Disruption, provisioning and shutdown decisions, with a verdict for each node.

- ``methods`` and ``consolidation`` propose commands, with the shared rules of ``disruption``.
  ``drift`` and ``lifetime`` say which nodes are outdated, and ``node_health`` which are broken.
- ``rescheduling`` predicts a command's drain, ``orchestration`` validates the running command, and
  ``termination`` decides on each eviction. They ask ``workload_health`` whether pods serve and can
  start.
- ``ranking`` steers new pods, ``provisioning`` finds those that need a node, and ``shutdown`` has
  the rules for reboots and lost machines.
- ``backoffs`` says how long a failed command delays the next attempt.
- ``modes`` and ``beside`` have what differs beside Karpenter.

Every decision comes with a ``verdict``. This package does no I/O and reads no clock.
"""
