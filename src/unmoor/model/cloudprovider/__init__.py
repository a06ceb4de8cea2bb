"""Cloud provider types: instances, instance types, offerings and prices.

``types`` defines them. ``node_model`` and ``ec2_capacity`` compute the node that a type becomes.
Its price comes from a book of ``pricing``, which ``price_file`` can read, and ``overlays`` and
``capacity_reservations`` adjust its offerings.
"""
