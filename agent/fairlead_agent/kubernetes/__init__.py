"""The agent's client for the Kubernetes API. No other package sends raw requests to an API server."""
