"""Implementations of the cloud port: instance types, launching and terminating."""
