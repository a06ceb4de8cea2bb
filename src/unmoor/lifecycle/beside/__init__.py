"""How a command launches and removes nodes beside Karpenter."""
