"""What would unmoor do with this cluster, command by command, and why not more? (docs/plan.md)

``projection`` is a copy of the cluster on which commands are carried out in memory, ``sequence``
asks the controller's own methods for one command after the other, and ``report`` writes the result
down as a ``document``.

Must not: decide anything differently from the controller, or have an effect.
"""
