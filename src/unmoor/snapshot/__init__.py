"""A cluster snapshot, read once from files or an API server, on which the reports work.

1. ``sources`` reads the objects into the inventory of ``types``.
2. ``loader`` builds a view from it. ``conversion`` makes the nodes of Karpenter or of node groups
   look managed, and ``dump_time`` finds the clock.
3. ``instance_types`` adds what may be launched, with ``pricing``, ``node_sizes`` and
   ``capacity_reservations``.
4. ``overrides`` applies the edits of ``--set``.

``completeness`` decides whether missing input makes a plan unsafe. ``setup`` and ``cost_notes``
collect what a report says about the controllers and the prices.

For a cluster with Karpenter, the loader sets ``identity.reports_beside``, which selects
``BesideReportMode`` in ``model/state/modes.py``. If you add a difference between the modes, decide
there whether a report needs it.
"""
