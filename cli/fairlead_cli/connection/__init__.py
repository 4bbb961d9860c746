"""The connection to the controller, and the queries that several commands share."""
