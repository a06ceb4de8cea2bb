"""``unmoor apply``: executes a saved plan.

``runner`` takes the commands from ``plan_file``, checks each against the ``cluster``, and runs it
in ``controller_mode`` or ``direct_mode``, which makes room with ``direct_partial_drain``.
``analysis/apply`` makes the decisions.
"""
