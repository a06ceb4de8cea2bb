"""Finds the nodes, zones and pools that are failing.

- ``node_recovery`` recognizes a node that flaps.
- ``zone_outage`` judges zones, and ``alerts`` the whole cluster.
- ``pool_breaker`` slows down a pool whose replacements fail.

``drain/workloads/workload_health`` judges workloads, and ``policy/repair`` decides which
unhealthy nodes are replaced.
"""
