"""Decisions about a running command: validation, eviction order and soft taints."""
