"""The loop that runs the controllers' steps and executes their effects.

``registry`` lists each ``reconciler``, and maps changed objects to keys in its ``workqueue``.
``loop`` runs the step for a key, or hands a pass over the whole cluster to ``executor``.
``interpreter`` then executes the effects, with ``interruption_inbox`` for those on the cloud's
queue, and with ``write_order`` for patches that must not overtake a deletion.
"""
