"""Swarm runs beside the model of Karpenter.

``runner`` starts the ``processes``, while ``handovers`` adopts and releases pools with the real
``commands``. ``adoption`` checks that no node stays which Karpenter would replace.
"""
