"""The scheduling simulation.

Decides whether pods fit on existing or new nodes and, if not, which constraint fails. It does no
I/O and reads no clock.
"""
