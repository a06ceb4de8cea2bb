"""What unmoor is doing, and why nothing happens, for ``unmoor status`` and the live page.

It runs no search and no scheduling simulation, so it cannot tell whether the pods of a node would
fit elsewhere, or whether that would save money. ``explain`` and ``plan`` do that.

``report`` builds the ``schema`` from the controllers that ``setup`` finds and the holds that
``groups`` sums up. ``limits`` adds the nodes whose pool has no room for a replacement.
"""
