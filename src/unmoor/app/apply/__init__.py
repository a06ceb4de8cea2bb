"""``unmoor apply``: executes a saved plan.

``runner`` takes the commands from ``plan_file``, checks each against the ``cluster``, and runs it
in ``controller_mode`` or ``direct_mode``. ``analysis/apply`` makes the decisions.
"""
