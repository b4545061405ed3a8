"""What shows this machine to an etcd: a certificate of its host, kept in memory alone."""

import ssl

from stressor.core.member import ClientFiles
from stressor.probes.host_scripts import papers_argv
from stressor.probes.papers import parse_papers
from stressor.remote.base import Remote, TimedOut, Unreachable
from stressor.remote.tls import TlsError, context

LOGIN_S = 14.0


def client_tls(remote: Remote, files: ClientFiles) -> ssl.SSLContext | str:
    """The certificate that etcd accepts, read from the host; a text where there is none."""
    paths = (files.ca, files.cert, files.key)
    outcome = remote.run(papers_argv("", paths), deadline_s=LOGIN_S)
    if isinstance(outcome, Unreachable):
        return f"{outcome.reason}: {outcome.detail}"
    if isinstance(outcome, TimedOut):
        return f"no answer within {outcome.after_s:.0f} s"
    texts = parse_papers(outcome.stdout.decode("utf-8", "replace"), paths)
    missing = [path for path in paths if path not in texts]
    if missing:
        return f"{', '.join(missing)} cannot be read"
    ca, cert, key = (texts[path] for path in paths)
    try:
        return context(f"{ca}\n{cert}", cert, key)
    except TlsError as error:
        return str(error)
