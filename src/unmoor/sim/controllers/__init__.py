"""Simulated kube-controller-manager and kube-scheduler."""
