"""A lower bound on cluster cost, from a linear program."""
