"""Checks that this machine can run a lab, before anything is built."""
