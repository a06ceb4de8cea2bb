"""The asyncio runtime: I/O interfaces, informers, work queue, reconcile loop and leader election.

It executes the decisions of the pure packages and makes none of its own.
"""
