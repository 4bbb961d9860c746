"""Turns requests and schedules into volume operations with their previews. It starts none of them."""
