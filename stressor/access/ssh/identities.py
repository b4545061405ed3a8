"""Read the SSH identities that a login can offer: key files, certificates and the keys of an agent.

The agent protocol is described in draft-ietf-sshm-ssh-agent, and the key formats in OpenSSH's PROTOCOL.key.
"""

import base64
import os
import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass

from stressor.access.ssh.agent import AGENT_TIMEOUT_S, call_agent, list_keys
from stressor.access.ssh.key_lifetime import parse_private_key_type
from stressor.base.common import userfile
from stressor.base.common.concurrency import Deadline

_MAX_BYTES = 256 * 1024
_SIGN_REQUEST, _SIGN_RESPONSE = b"\x0d", b"\x0e"
_RSA_SHA2_256 = 2
_USER_PRESENT_OR_VERIFIED = 0x05
_OPENSSH_KEY = re.compile(r"-----BEGIN OPENSSH PRIVATE KEY-----(.*?)-----END", re.DOTALL)
_KEY_MAGIC = b"openssh-key-v1\0"


@dataclass(frozen=True, slots=True)
class KeyFile:
    """An identity file. `is_locked`: it cannot sign without an agent, because it is encrypted or only a public key.

    `public_key` is `TYPE BASE64`, or None for a PEM key without a `.pub` file.
    """

    path: str
    public_key: str | None
    is_locked: bool
    needs_touch: bool = False


def read_text(path: str) -> str | None:
    """Return the text of a key or certificate, or None if it cannot be read. Never opens a pipe."""
    try:
        userfile.check_regular_file(path)
        return userfile.decode_text(userfile.read_bytes(path, _MAX_BYTES), "replace")
    except OSError:
        return None


def read_key_file(path: str) -> KeyFile | None:
    """Return the identity at `path`, or None if neither it nor its `.pub` file can be read."""
    text, public_text = read_text(path), read_text(f"{path}.pub")
    if text is None:
        return None if public_text is None else KeyFile(f"{path}.pub", parse_public_key(public_text), True)
    kind = parse_private_key_type(text)
    if kind is None:
        public_key = parse_public_key(text)
        return KeyFile(path, public_key, is_locked=public_key is not None)
    public_key = _extract_public_key(text) or parse_public_key(public_text or "")
    return KeyFile(path, public_key, kind.locked, kind.needs_touch)


def parse_public_key(text: str) -> str | None:
    """Return `TYPE BASE64` of a public key or certificate, without its comment."""
    fields = text.split()
    return " ".join(fields[:2]) if fields[1:] and fields[0].startswith(("ssh-", "ecdsa-", "sk-")) else None


def is_certificate(public_key: str) -> bool:
    return "-cert-v0" in public_key.partition(" ")[0]


def _extract_public_key(private_key: str) -> str | None:
    match = _OPENSSH_KEY.search(private_key)
    if match is None:
        return None
    data = base64.b64decode(match[1]).removeprefix(_KEY_MAGIC)
    header = _split_strings(data)
    header_bytes = sum(4 + len(next(header)) for _ in ("cipher", "kdf", "kdf options"))
    return _format_public_key(next(_split_strings(data[header_bytes + 4 :])))


def list_agent_keys(socket_path: str) -> tuple[str, ...]:
    """Return the agent's keys and certificates as `TYPE BASE64`. Empty if it does not answer."""
    try:
        return list_keys(socket_path, Deadline.after(AGENT_TIMEOUT_S))
    except OSError, ValueError:
        return ()


def can_sign_unattended(socket_path: str, public_key: str) -> bool:
    """Return whether the agent signs with this key in time, and without a touch or a PIN."""
    kind, blob = public_key.split()
    fields = (base64.b64decode(blob), b"stressor preflight " + os.urandom(16))
    request = b"".join(struct.pack(">I", len(field)) + field for field in fields)
    flags = struct.pack(">I", _RSA_SHA2_256 if kind.startswith("ssh-rsa") else 0)
    try:
        answer = call_agent(socket_path, _SIGN_REQUEST + request + flags, Deadline.after(AGENT_TIMEOUT_S))
    except OSError, ValueError:
        return False
    if not answer.startswith(_SIGN_RESPONSE):
        return False
    # A hardware key's signature ends with a flags byte and a 32-bit counter (PROTOCOL.u2f).
    return not kind.startswith("sk-") or (len(answer) > 5 and not answer[-5] & _USER_PRESENT_OR_VERIFIED)


def _split_strings(data: bytes) -> Iterator[bytes]:
    """Yield the complete length-prefixed fields at the start of `data` (RFC 4251, section 5)."""
    while len(data) >= (end := 4 + int.from_bytes(data[:4], "big")):
        yield data[4:end]
        data = data[end:]


def _format_public_key(blob: bytes) -> str:
    kind = next(_split_strings(blob), b"unknown").decode("ascii", "replace")
    return f"{kind} {base64.b64encode(blob).decode()}"
