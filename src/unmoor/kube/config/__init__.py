"""Loading of kubeconfig files and in-cluster configuration."""
