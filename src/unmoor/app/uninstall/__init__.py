"""``unmoor uninstall``: removes what a stopped controller would leave stranded."""
