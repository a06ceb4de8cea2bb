"""A model of Karpenter v1, which follows its documented and measured behaviour."""
