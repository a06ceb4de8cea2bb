"""The read-only page that ``unmoor run --ui-port`` serves.

``server`` combines the parts that ``status_cache``, ``record_cache`` and ``plan_cache`` keep. The
plan is computed in the child process of ``worker``.
"""
