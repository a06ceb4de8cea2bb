"""Seeded random simulations."""
