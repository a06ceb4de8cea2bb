"""How nodes, zones, rollouts, running commands and the workloads that they moved are doing.

- ``node_recovery`` and ``zone_outage`` judge nodes and zones, and ``alerts`` the cluster.
- ``stall`` judges a command's drain.
- ``rollout_health`` judges one command of a rollout, and ``rollout`` derives the stage from the
  results.
- ``pool_breaker`` slows down a pool whose replacements fail.
"""
