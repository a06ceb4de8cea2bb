"""Soft (PreferNoSchedule) taints on leaving nodes, and the optional ranking of all nodes."""
