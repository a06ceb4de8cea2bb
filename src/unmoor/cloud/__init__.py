"""Implementations of the cloud port: instance types, launching and terminating.

``aws`` and ``simulated`` are the two built-in providers, and ``plugins`` finds a provider by its
name. They share the instance types of ``catalog`` and the rules of ``offering_selection``.
``fencing`` loads the plug-ins that report whether a machine is powered off.
"""
