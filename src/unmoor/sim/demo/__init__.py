"""``unmoor demo``: scripted runs of a simulated cluster.

``runner``, ``beside`` and ``shutdown`` are the scripts, which share ``stages`` and print a
``timeline``. The other modules measure the result.
"""
