"""The read-only view of the cluster, and observations of the cloud."""
