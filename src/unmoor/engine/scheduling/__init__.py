"""Scheduling filters, topology and the reference scheduler."""
