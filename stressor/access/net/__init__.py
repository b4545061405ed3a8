"""HTTP clients and servers, direct or through an SSH tunnel."""
