"""Status and validation events of configuration objects.

``node_pool``, ``node_class`` and ``settings`` each have the reconciler for one kind, and
``undecodable`` reports the objects and fields that unmoor cannot read.
"""
