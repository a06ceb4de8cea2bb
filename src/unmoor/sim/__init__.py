"""The cluster simulator.

An embedded API server with an HTTP front end, simulated controllers, kubelets and cloud instances,
fault injection and invariant checks. The production control loop runs against it in virtual or
paced time. It simulates servers, never unmoor's own clients, and offers no shortcut that production
code could observe.
"""
