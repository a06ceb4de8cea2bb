"""Runs unmoor on a dump or a trace in a simulated cluster, in virtual time.

``run`` performs one replay:

1. ``world`` restores the cluster, whose objects ``objects`` and ``karpenter_objects`` have
   prepared. For a trace, ``trace_cluster`` builds it first.
2. ``churn``, the trace or ``demand_player`` scales the workloads, whatever the controller does.
   Alternatively, they stand still while ``rollout`` changes the templates of the pools.
3. ``recorder`` collects the figures of ``eviction_counter``, ``workload_meter`` and ``bill_meter``.
   They and the ``violations`` make up the ``report``, which ``expectations`` can check. The parts
   of ``workload_meter`` are ``move_tracker``, ``outage_tracker`` and ``spread_sampler``.

``comparison`` runs replays under Karpenter and unmoor in parallel. It splits them where the
first ``cleanup`` ends, and ``measures`` judges the differences. ``report_text``,
``comparison_output`` and ``price_chart`` render the results. The guide for users is
docs/evaluate/compare.md.
"""
