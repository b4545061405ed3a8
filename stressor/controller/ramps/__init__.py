"""Steps that the run chooses as it goes: latency ramps, repeated holds and longer idle periods."""
