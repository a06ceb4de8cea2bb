"""Seeded random simulations of node shutdowns."""
