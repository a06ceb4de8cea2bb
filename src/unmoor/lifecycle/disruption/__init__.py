"""The disruption controller and command orchestration."""
