"""`stressor run`: carries out the controller's effects and feeds it events."""
