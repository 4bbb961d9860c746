"""Simulates restores and recoveries, with the real actions on etcd data in a directory for each server."""
