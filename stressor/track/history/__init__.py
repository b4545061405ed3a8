"""The history database of run results. `stressor history import` rebuilds it from the journals."""
