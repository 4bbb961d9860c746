"""A lab for minor upgrades of Kubernetes, with client load and the commands of the upgrade guide."""
