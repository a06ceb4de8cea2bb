"""The asyncio runtime, which executes the decisions of the pure packages and makes none itself.

``operator`` assembles a process from the ``ports`` that its caller supplies. In it, ``cache`` keeps
the view current, and ``reconcile`` runs the steps and their effects while ``leader_election``
allows it. ``recorder`` sends the events, ``trace`` remembers recent steps, and
``karpenter_options`` follows Karpenter's Deployment. ``tasks`` runs calls concurrently.

``shutdown`` is the separate driver of the node agent.
"""
