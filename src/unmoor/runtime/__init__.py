"""The asyncio runtime: ports, informers, work queue, reconcile loop and leader election.

It executes the decisions of the pure packages and holds no policy.
"""
