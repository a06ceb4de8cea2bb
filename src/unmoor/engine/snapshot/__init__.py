"""Builds the cluster state from a view, incrementally."""
