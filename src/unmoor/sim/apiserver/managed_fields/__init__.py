"""Field ownership for server-side apply."""
