"""``unmoor agent``: options, process wiring and the configuration check.

The agent runs on every node in under 60 MiB, so it must not import the engine or the simulator.

``options`` reads the configuration, and then ``process`` runs it or ``report`` previews it. It is a
systemd unit, so that it can be ordered after the network and the kubelet. A DaemonSet cannot be
ordered, and would need the node that it must uncordon. ``systemd-inhibit`` would not pass on
logind's signal.
"""
