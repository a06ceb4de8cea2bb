"""Predicts where evicted pods are scheduled."""
