"""The node agent's adapters for its machine.

``logind`` takes the inhibitor lock over D-Bus, and ``drop_ins`` raises its time limit.
``state_file`` remembers the last shutdown, and ``systemd`` tells the service manager that the agent
is ready.
"""
