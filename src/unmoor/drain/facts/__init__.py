"""Computes what is true of a pod and its workload. ``pod_facts`` names each fact for the table.

| subject | modules |
|---|---|
| the floor | ``floor``, ``floor_check``, ``floor_waits``, ``gang_replicas`` |
| which pods count towards it | ``availability``, ``load_balancers``, ``last_replica`` |
| whether new pods start | ``successor``, ``failing_successors`` |
| which moves would achieve nothing | ``futile_moves`` |
| when a move times out, and a wait ends | ``move_clock``, ``patience`` |
| when a pod may go below its floor | ``below_floor``, ``pinned_pods`` |
| whether a node's drain can be cancelled | ``voluntary_drain``, ``leaving_nodes`` |
| which annotations protect a pod | ``pod_protection`` |
| how many pods move at once, and which workloads go down | ``batches`` |
| which pods a partial drain may take | ``movable_pods`` |
"""
