"""The ranking of nodes for kube-scheduler, which soft (PreferNoSchedule) taints express."""
