"""The kill clients, one per module. `prepare_client` does the allowed setup and yields the kill function."""
