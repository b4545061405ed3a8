import getpass
import os
import socket


def holder() -> str:
    """Return USER@HOST:PID, which is shown to anyone whom this process's locks block."""
    return f"{getpass.getuser()}@{socket.gethostname()}:{os.getpid()}"
