"""``unmoor drain``: drains a node and reports progress."""
