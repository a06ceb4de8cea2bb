"""Finds the nodes, zones and pools that are failing.

- ``node_health`` applies a pool's repair rules, and ``node_recovery`` recognizes a node that flaps.
- ``zone_outage`` judges zones, and ``alerts`` the whole cluster.
- ``pool_breaker`` slows down a pool whose replacements fail.

``policy/pod_moves/workload_health`` judges workloads.
"""
