{"version": "2"}
