import getpass
import os
import socket


def get_lock_holder_id() -> str:
    """Return USER@HOST:PID, which is shown to anyone whom this process's locks block."""
    return f"{getpass.getuser()}@{socket.gethostname()}:{os.getpid()}"
