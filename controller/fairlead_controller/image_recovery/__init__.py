"""Keeps spare copies of the fleet's images on nodes, and refills a registry that has lost images."""
