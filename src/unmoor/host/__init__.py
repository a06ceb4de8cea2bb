"""How do we speak to the node?

systemd-logind over D-Bus, its drop-ins, the agent's state file, and notifications to systemd.

May import: runtime and below.
Must not: know any other adapter, decide anything.
"""
