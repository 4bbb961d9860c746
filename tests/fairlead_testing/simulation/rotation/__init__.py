"""The simulation of key rotations."""
