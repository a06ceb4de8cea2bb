"""The vectorized scheduler, which gives the same results as the reference scheduler."""
