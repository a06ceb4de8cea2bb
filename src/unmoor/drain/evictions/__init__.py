"""Removes the pods that the table lets go, in a drain that unmoor runs itself.

``drain_plan`` puts the pods of a node into tiers. ``eviction`` sends the requests with a backoff,
and ``deadline_evictions`` and ``pod_deletions`` do so at a deadline. ``eviction_counts`` and
``returning_pods`` end a drain whose pods keep coming back. ``events`` reports the progress and the
blockers, and ``move_records`` builds the record of each moved pod.
"""
