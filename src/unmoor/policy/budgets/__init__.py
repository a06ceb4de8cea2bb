"""How many nodes of a pool may go at once.

``budgets`` parses and evaluates a pool's disruption budgets, and ``voluntary_commands`` says under
which of their reasons a command counts. ``policy/holds/budget_accounting.py`` holds the nodes that
would exceed them. PodDisruptionBudgets are in ``drain/pdbs``.
"""
