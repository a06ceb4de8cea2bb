"""``unmoor apply``: executes a saved plan."""
