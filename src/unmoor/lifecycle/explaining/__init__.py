"""Why does a node stay or go, and what became of past commands? (docs/explain.md)

``focus`` asks the controller's own methods about one node. ``node``, ``pod``, ``provisioner`` and
``disruption`` arrange the verdicts as a ``document``; ``history`` reads the ledger.

Must not: hold a rule of its own about what may go, or have an effect.
"""
