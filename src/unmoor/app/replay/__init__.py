"""What happens when unmoor runs the cluster of a dump? (docs/replay.md)

``world`` brings a survey up in the embedded cluster, ``run`` lets the controller act in it,
``wishes`` watches the workloads, and ``expectations`` compares the report with a file.

Must not: touch a real cluster, or read a real clock.
"""
