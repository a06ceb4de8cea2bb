"""How nodes, zones, rollouts, running commands and the workloads that they moved are doing."""
