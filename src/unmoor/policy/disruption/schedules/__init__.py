"""Budgets, windows, paces, topology domains and deadlines: how many nodes may go, and when."""
