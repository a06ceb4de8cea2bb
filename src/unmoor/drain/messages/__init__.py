"""Explains the table's rulings to users. Nothing here decides.

``rulings`` has the message of each row, and ``floors`` those of a workload that needs its pod.
"""
