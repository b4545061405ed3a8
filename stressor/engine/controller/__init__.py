"""The pure state machine of a run: events in, effects out."""
