"""Work queue, reconcile loop, reconciler table and effect interpreter."""
