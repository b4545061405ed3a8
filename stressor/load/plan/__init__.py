"""`stressor plan`: reads phase files and turns them into a schedule of steps."""
