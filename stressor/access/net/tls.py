"""The TLS context for servers whose certificate chain and name are verified."""

import ssl

from stressor.base.common.fs import create_memory_file


def create_verifying_context(authorities: bytes | None = None, client_pem: bytes = b"") -> ssl.SSLContext:
    """Create a context that trusts the CAs in the PEM `authorities`, or the system's if that is None.

    It presents the certificate and key in `client_pem`, which stay in memory. Raises OSError or ValueError.
    """
    # The default contexts of ssl and urllib3 set VERIFY_X509_STRICT. That rejects certificates
    # without key identifiers, which older clusters have and kubectl accepts. Chain, dates and name are still verified.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # Like kubectl, accept an intermediate CA as the trust anchor.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if authorities is None:
        context.load_default_certs()
    else:
        context.load_verify_locations(cadata=authorities.decode("ascii", "ignore"))
    if client_pem:
        load_client_certificate(context, client_pem)
    return context


def load_client_certificate(context: ssl.SSLContext, pem: bytes) -> None:
    """Keep the key in memory: `ssl` loads it only from a file, so an anonymous one is used (memfd_create(2))."""
    with open(create_memory_file("client"), "wb", buffering=0) as file:
        file.write(pem)
        # Without a password, OpenSSL would prompt for that of an encrypted key.
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password="")
