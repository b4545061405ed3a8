"""Open a URL of a server that may answer with an error."""

import urllib.error
import urllib.request


def open_url(*args, **kwargs):
    """Like `urlopen`, but close an HTTPError's response: left open, it fails whichever test collects it."""
    try:
        return urllib.request.urlopen(*args, **kwargs)
    except urllib.error.HTTPError as error:
        error.close()
        raise
