"""Handling of interruption notices from the cloud provider."""
