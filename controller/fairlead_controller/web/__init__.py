"""The dashboard: pages that the controller renders, whose parts it sends anew as they change."""
