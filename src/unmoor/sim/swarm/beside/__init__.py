"""Swarm runs beside the model of Karpenter."""
