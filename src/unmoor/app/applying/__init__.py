"""How is a saved plan carried out? (docs/apply.md)

``plan_file`` reads it and ``run`` goes through its commands, each of which is handed to a running
unmoor (``submission``) or carried out from here (``direct``).

Must not: decide what comes next (``lifecycle.planning.applying``), or print.
"""
