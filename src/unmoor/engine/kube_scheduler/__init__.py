"""A model of kube-scheduler's filter and score cycle."""
