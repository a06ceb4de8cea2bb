"""What a removal saves, and what its evictions cost.

``removal`` applies all rules to a simulated removal. ``objective`` computes its worth from the
``horizon`` of the saving and from each pod's ``cost`` and ``restart_cost``. ``balanced``,
``cooldown``, ``pool_limits``, ``buffer_room`` and ``estimated_prices`` can each reject it.

``committed_capacity`` and ``capacity_reservations`` steer replacements to capacity that is already
paid for. ``savings`` computes the figures of reports.
"""
