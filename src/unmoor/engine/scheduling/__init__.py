"""Scheduling filters, topology and the reference scheduler.

``reference`` places each pod on one of the ``nodes`` that ``filters``, ``topology`` and
``nominated`` accept. For a new NodeClaim, ``instance_selection`` and ``min_values`` choose the
types, and ``diagnosis`` explains why none is left.
"""
