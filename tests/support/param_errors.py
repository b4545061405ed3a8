"""The messages of a workload's parameter errors."""


def list_messages(errors):
    """Return the messages, and check that each error names a parameter that its message shows."""
    for error in errors:
        assert error.names
        assert all(f"`{name}`" in error.message for name in error.names)
    return tuple(error.message for error in errors)
