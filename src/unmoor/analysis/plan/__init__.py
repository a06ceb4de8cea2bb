"""Computes the plan of ``unmoor plan``."""
