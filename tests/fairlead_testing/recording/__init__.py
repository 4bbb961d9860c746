"""Records simulated fleets in the middle of an operation, so that later versions can continue them."""
