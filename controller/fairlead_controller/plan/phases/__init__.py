"""Multi-phase operations: the general mechanism, and the phases of a restore and a recovery."""
