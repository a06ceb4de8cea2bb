"""Cloud provider types: instances, instance types, offerings and prices."""
