"""Holds only a documented import path. Replays are in ``unmoor.sim.replay``."""
