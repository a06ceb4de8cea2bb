"""Measures what each NodePool costs and evicts, and keeps the daily record of that.

``meter`` follows each pool's price and requests, and ``evictions`` its evictions and their
downtime. Both leave out DaemonSet and static pods. ``controller`` adds their samples to the metrics
and to the record, whose format is in ``model/usage_record.py``.

If an observer and an acting controller share a namespace, each minute is counted once. A damaged
record is never overwritten. A restart loses the samples since the last write, and the rest of any
downtime that was going on.
"""
