from stressor.engine.diagnose import Diagnoser
from stressor.model import Host
from stressor.remote.base import Remote
from stressor.remote.connect import connect_with_fallback


def reach(host: Host, route: int) -> Remote:
    """Connect to `host` by route index. Falls back to OpenSSH if paramiko cannot log in."""
    return connect_with_fallback(host, route=route)


def diagnoser(prove: bool) -> Diagnoser:
    """Create a diagnoser that uses the real SSH backends."""
    return Diagnoser(reach, prove)
