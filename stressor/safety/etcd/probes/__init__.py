"""Host scripts that inspect an etcd member, and parsers of their output."""
