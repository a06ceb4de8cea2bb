"""The swarm: many random simulations, each determined by a seed and checked against invariants."""
