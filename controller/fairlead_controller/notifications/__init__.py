"""Notifications: the API for destinations and silences, the worker that sends messages, and its decisions.

Only `sender`, which runs in a separate process, imports Apprise.
"""
