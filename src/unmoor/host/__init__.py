"""Host adapters: systemd-logind over D-Bus, its drop-ins, the agent's state file, sd_notify."""
