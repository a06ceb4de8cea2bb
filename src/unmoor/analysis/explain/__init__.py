"""Computes the explanations of ``unmoor explain``."""
