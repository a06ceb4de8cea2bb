"""The commands of the simulator: ``unmoor sim`` and ``unmoor demo``."""
