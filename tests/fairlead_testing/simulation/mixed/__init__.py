"""The simulation in which operations interrupt each other."""
