"""Drain order and deadlines."""
