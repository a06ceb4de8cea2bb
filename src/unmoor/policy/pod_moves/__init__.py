"""Decides how a pod leaves a node that is drained voluntarily."""
