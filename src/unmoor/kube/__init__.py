"""Kubernetes API client: the HTTP adapter for the ``Api`` port.

Covers requests, list and watch, patches, kubeconfig loading and authentication.
"""
