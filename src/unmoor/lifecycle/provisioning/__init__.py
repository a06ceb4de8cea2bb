"""The provisioning controller, which creates NodeClaims for pending pods."""
