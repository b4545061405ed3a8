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
        # The ssl module loads a key only from a file. An empty password keeps OpenSSL from prompting.
        with open(create_memory_file("client"), "wb", buffering=0) as file:
            file.write(client_pem)
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password="")
    return context
