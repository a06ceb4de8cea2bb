"""Field ownership and type checking, modelled on structured-merge-diff."""
