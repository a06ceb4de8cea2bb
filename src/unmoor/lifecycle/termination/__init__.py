"""Node termination: finalizer, drain, eviction and volume detachment."""
