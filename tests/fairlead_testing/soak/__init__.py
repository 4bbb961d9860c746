"""The soak test, which ages one default installation under a checked workload. tests/README.md describes its use."""
