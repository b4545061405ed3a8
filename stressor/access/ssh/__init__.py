"""SSH transport: routes, host keys, and the paramiko and OpenSSH backends."""
