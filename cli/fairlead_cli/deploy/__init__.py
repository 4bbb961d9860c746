"""`fairlead deploy` and `fairlead app`: releases a Compose project with the user's own Kubernetes credential."""
