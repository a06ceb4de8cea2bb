"""Simulated kubelets, hosts and instances."""
