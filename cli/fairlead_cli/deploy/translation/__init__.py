"""Translates a Compose project into ordinary Kubernetes objects. No I/O. Start with `translate.py`."""
