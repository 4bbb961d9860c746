"""The sections of the cluster spec. `model.cluster_spec` combines them."""
