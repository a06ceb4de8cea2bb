"""``unmoor drain``: drains a node and reports progress.

``runner`` runs the controller's drain, with ``surges`` before and after it, and prints its
``progress``. ``dry_run`` only predicts it. ``history`` stores it afterwards. The other modules
warn of what the evictions would cost.
"""
