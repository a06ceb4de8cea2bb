"""Builds the commands that replace drifted, expired and unhealthy nodes.

``rolling_replacement`` is the entry point.

- ``domain_order``, ``wave_order``, ``wave_queues`` and ``gangs`` choose the nodes that go together.
- ``rollout_repack``, ``single_replicas``, ``sizing``, ``static_replacement`` and ``unknown_types``
  choose the replacements.

``karpenter_replacement`` has Karpenter's own rule, for comparisons.
"""
