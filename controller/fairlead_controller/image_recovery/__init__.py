"""Keeps spare copies of the fleet's images on nodes, and refills a registry that has lost images.

Nodes keep these images in Docker. A replica of the registry would store every image twice on a node.
"""
