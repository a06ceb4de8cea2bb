"""The simulated cloud provider."""
