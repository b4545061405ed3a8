"""Loads private keys for paramiko. Hosts that share a key file share the parsed key.

Parsing an RSA key checks its primes, which takes far more CPU than a login.
"""

import os
import threading
from collections.abc import Mapping

import paramiko
from cryptography.exceptions import UnsupportedAlgorithm

from stressor.access.ssh.base import SshError, UnreachableReason, list_hops
from stressor.base.common import userfile
from stressor.base.model.hosts import Route

PrivateKeys = Mapping[str, paramiko.PKey]
_CERTIFICATE_SUFFIX = "-cert.pub"


class _KeyFile:
    """A key file and the certificate beside it. Each has its own lock, so that a hung disk delays no other key."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._contents: list[bytes] = []
        self._key: paramiko.PKey | None = None

    def load_key(self) -> paramiko.PKey:
        # Read the files every time: a route check must fail if a later `abort` could not use them (I1).
        contents = self._read_contents()
        with self._lock:
            if self._key is None or contents != self._contents:
                self._key = paramiko.PKey.from_path(self._path)
                self._contents = contents
            return self._key

    def _read_contents(self) -> list[bytes]:
        """Read the files that `PKey.from_path` reads. It accepts the path of either one."""
        key_path = self._path.removesuffix(_CERTIFICATE_SUFFIX)
        contents = [userfile.read_bytes(key_path)]
        if os.path.exists(key_path + _CERTIFICATE_SUFFIX):
            contents.append(userfile.read_bytes(key_path + _CERTIFICATE_SUFFIX))
        return contents


_KEY_FILES: dict[str, _KeyFile] = {}


def load_keys(route: Route) -> PrivateKeys:
    """Load the private key of every hop, by path. Raises SshError (AUTH) if one is missing or unusable."""
    return {hop.key_path: _load_key(hop) for hop in list_hops(route) if hop.key_path is not None}


def _load_key(hop: Route) -> paramiko.PKey:
    assert hop.key_path is not None
    try:
        path = os.path.expanduser(hop.key_path)
        userfile.check_regular_file(path)
        return _KEY_FILES.setdefault(path, _KeyFile(path)).load_key()
    except (paramiko.PasswordRequiredException, TypeError) as error:  # TypeError: cryptography
        detail = f"{hop.key_path} has a passphrase, and stressor never prompts for one"
        raise SshError(UnreachableReason.AUTH, detail) from error
    except (
        OSError,
        ValueError,
        UnsupportedAlgorithm,  # a hardware key's file, which OpenSSH can use
        paramiko.SSHException,
        paramiko.pkey.UnknownKeyType,
    ) as error:
        detail = f"cannot use the key {hop.key_path}: {error}"
        raise SshError(UnreachableReason.AUTH, detail) from error
