"""Support for the event loop: background tasks, change notifications, worker threads and lag measurement."""
