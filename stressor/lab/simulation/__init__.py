"""A simulated cluster for `demo --simulated` and for tests of the controller."""
