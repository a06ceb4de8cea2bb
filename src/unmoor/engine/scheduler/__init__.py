"""The filters and scores of a default kube-scheduler, for one pod at a time.

The simulator's scheduler binds with it, and plans use it to predict where evicted pods land. All
filters come from the reference scheduler.
"""
