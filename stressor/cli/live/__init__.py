"""Live views of a run. They always run in a different process from the controller."""
