"""Safety and liveness checks for simulated runs."""
