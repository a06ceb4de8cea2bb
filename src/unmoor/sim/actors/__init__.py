"""Simulated Kubernetes controllers.

Each one uses only the API port, so the same code runs in virtual time against the embedded server
and in real time against a real one. They know nothing about unmoor. Each module lists what it
leaves out of the real controller's behaviour.
"""
