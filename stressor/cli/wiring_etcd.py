from stressor.engine.diagnose import EtcdDiagnoser
from stressor.model import Host
from stressor.ssh.base import Remote
from stressor.ssh.connect import connect_with_fallback


def connect_host(host: Host, route: int) -> Remote:
    """Connect to `host` by route index. Falls back to OpenSSH if paramiko cannot log in."""
    return connect_with_fallback(host, route=route)


def create_diagnoser(prove: bool) -> EtcdDiagnoser:
    """Create a diagnoser that uses the real SSH backends."""
    return EtcdDiagnoser(connect_host, prove)
