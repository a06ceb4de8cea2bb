"""What users wrote for unmoor that does not take effect. Both plan and check report it."""
