"""Stores the contents of running volumes consistently, at one instant."""
