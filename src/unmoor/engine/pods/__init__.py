"""Scheduling requirements of a pod."""
