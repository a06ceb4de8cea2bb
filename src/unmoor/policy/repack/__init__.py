"""Repacking: consolidation that replaces a set of nodes with several cheaper NodeClaims."""
