"""Estimates how long a drain takes, usually and at the longest.

``pod_times`` says how long one pod needs to stop and to start, and ``batch_limits`` how many pods
of a workload move at once. ``drain_length`` has the one formula that combines them. Plans,
forecasts and the schedules of expiration and of deadlines use it, and ``unmoor impact`` simulates
a drain with the same times. ``Limit`` has a simpler estimate of one batch, by which nodes are put
in order and grouped into waves.
"""
