"""Build a TLS context for etcd from a client certificate on its host. The key is kept in memory only."""

import ssl

from stressor.access.net.http import TlsError, create_client_context
from stressor.access.ssh.base import Remote, TimedOut, Unreachable
from stressor.safety.etcd.model.readings import ClientFiles, Distro
from stressor.safety.etcd.probes.host import parse_files
from stressor.safety.etcd.probes.scripts import build_read_files_command

LOGIN_S = 14.0


def resolve_host_paths(files: ClientFiles, distro: Distro | None) -> tuple[str, str, str]:
    """Return the CA, certificate and key paths for a command that runs on the host.

    OpenShift mounts them into the container under another path, so they are reached through the process's root.
    """
    root = files.root if distro is Distro.OPENSHIFT else ""
    return root + files.ca, root + files.cert, root + files.key


def load_client_tls(remote: Remote, files: ClientFiles) -> ssl.SSLContext | str:
    """Read the client certificate from the host and return a TLS context, or an error message."""
    paths = (files.ca, files.cert, files.key)
    outcome = remote.run(build_read_files_command(files.root, paths), deadline_s=LOGIN_S)
    if isinstance(outcome, Unreachable):
        return f"{outcome.reason}: {outcome.detail}"
    if isinstance(outcome, TimedOut):
        return f"timed out after {outcome.after_s:.0f} s"
    texts = parse_files(outcome.stdout.decode("utf-8", "replace"), paths)
    missing = [path for path in paths if path not in texts]
    if missing:
        return f"{', '.join(missing)} cannot be read"
    ca, cert, key = (texts[path] for path in paths)
    try:
        return create_client_context(f"{ca}\n{cert}", cert, key)
    except TlsError as error:
        return str(error)
