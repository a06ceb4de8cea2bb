"""Simulated kubelets, hosts and instances.

``instances`` boots and ends the machines. ``kubelet`` runs their pods, with ``pod_start``,
``image_pulls`` and ``volume_manager``. ``host``, ``logind`` and ``kubelet_shutdown`` simulate a
shutdown.
"""
