"""Runs Helm in a temporary container for the releases in `spec.charts`. Start reading at `reconciler`."""
