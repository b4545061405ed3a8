"""Create and delete the pods of a search at a set rate."""
