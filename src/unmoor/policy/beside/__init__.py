"""The rules that apply only beside Karpenter, which launches and terminates the nodes."""
