"""Decides how a pod leaves its node, so that a drain is as gentle as a rolling update.

Each workload has a *floor*: the number of its pods that must stay available. A pod is evicted if
the floor holds without it. Otherwise it surges if it can, or else it waits. Every voluntary drain
calls the table in ``decision``, and candidates and plans call ``decision.decide_before_drain``.

| subject | modules |
|---|---|
| the floor and its exceptions | ``floor``, ``floor_exceptions``, ``floor_check``, ``floor_waits`` |
| which pods count towards it | ``availability``, ``load_balancers``, ``last_replica`` |
| how gangs count towards it | ``gang_replicas`` |
| whether new pods start | ``successor``, ``failing_successors`` |
| which moves would be in vain | ``futile_moves`` |
| how many pods move at once, and which workloads go down | ``batches`` |
| which pods surge | ``surge_eligibility``, ``surge_default``, ``surge_refusals`` |
| how a surge starts and goes on | ``surge_rule``, ``surge_start``, ``surge`` |
| which surges only save time | ``optional_surge`` |
| when it falls back to an eviction | ``surge_room`` |
| how it keeps a topology spread even | ``surge_spread``, ``second_surge`` |
| when a surge has failed | ``surge_failure``, ``surge_timeout``, ``surge_rejections`` |
| when a move times out, and a wait ends | ``move_clock``, ``patience``, ``client_waits`` |
| when a pod goes below its floor | ``below_floor``, ``pinned_pods`` |
| how a surge is undone, or kept by a PDB | ``surge_undo``, ``surge_pdbs`` |
| what pods do on the nodes from before a rollout | ``old_template`` |
| when a pod bypasses a PDB at a rollout's deadline | ``pdb_turns`` |
| whether a pod's node can stay | ``leaving_nodes`` |
| which pods a partial drain may take | ``movable_pods`` |
| whether moved pods have come back | ``workload_recovery``, ``failed_workloads`` |
| whether a drain still advances | ``stall`` |

docs/disruption/workloads.md describes this for users.
"""
