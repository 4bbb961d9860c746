"""Keeps spare copies of the fleet's images on nodes, and refills a registry that has lost images.

Holders keep the images of bundles in Docker, which has most of them anyway. They keep pushed images in a seed, which
also serves them to the pods of other nodes.
"""
