"""The vectorized scheduler, which gives the same results as the reference scheduler.

``scheduler`` places the ``equivalence_classes`` of pods. It tries ``existing_nodes`` by
``first_fit`` or ``best_score``, and then ``new_node_claims``, whose ``instance_types`` are narrowed
by ``node_claim_fit``. The three ``topology`` modules enforce spread and affinity. Afterwards,
``cost_optimizer`` makes the new nodes cheaper. Repacks also use ``sizing`` and ``efficiency``.
``kept_packer`` reuses one packer for the solves of provisioning.
"""
