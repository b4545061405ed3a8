"""Report a capacity search: its progress, its answers, what limited them and what to try next."""
