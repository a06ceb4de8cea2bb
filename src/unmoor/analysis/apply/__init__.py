"""The decisions of ``unmoor apply``."""
