"""The provisioning controller, which creates Machines for pending pods."""
