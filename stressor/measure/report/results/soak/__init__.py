"""Report a soak, which may consist of several runs."""
