"""What is read of a server's certificate. No I/O, so that checks can use it."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class PeerCertificate:
    """A server certificate's validity period in Unix seconds, and its subject."""

    not_before_unix_s: float
    not_after_unix_s: float
    subject: str
