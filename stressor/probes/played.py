"""Build the commands that the diagnosis playbook runs on a host, and parse their output into member facts.

The scripts are the same as over SSH; etcd is queried with curl on its host. Data hashes, the served certificate and the
clock offset are not collected.
"""

import shlex
from collections.abc import Iterator, Mapping
from dataclasses import replace
from enum import StrEnum
from urllib.parse import SplitResult

from stressor.core.member import Counters, MemberFacts, Status, Try
from stressor.core.symptoms import SILENCE_MARGIN_S
from stressor.framing import Facts, host_port, joined, parse_facts
from stressor.probes import counters, etcd_api, papers, processes, site
from stressor.probes.etcd_flags import of_file
from stressor.probes.host_scripts import (
    asks_argv,
    log_argv,
    look_argv,
    papers_argv,
    place_argv,
    site_argv,
)
from stressor.probes.identity import best_url, client_files, config_paths
from stressor.probes.member_facts import Answers, began_unix_s, facts

SILENT = "28"
"""curl's exit code for a timeout."""
_PAPERS = "stressor-facts papers\n"
_HERE = ("localhost", "0.0.0.0", "::")


class Question(StrEnum):
    """The playbook's queries, in order. Each may depend on the output of earlier ones."""

    LOOK = "look"
    CONFIG = "config"
    MEMBER = "member"
    LOOK_AGAIN = "look_again"


Texts = Mapping[str, str]
"""A host's output so far, by query."""


def command(question: Question, texts: Texts, data_dir: str | None, metrics_url: str) -> str:
    """Return the shell command for `query`, to run as root.

    `data_dir` and `metrics_url` come from the inventory. The URL is used if the member's flags could not be read.
    """
    told = answers(texts, data_dir)
    match question:
        case Question.LOOK:
            argv = joined((look_argv(), site_argv()))
        case Question.CONFIG:
            wanted = config_paths(told.look, told.site, data_dir)
            argv = joined(papers_argv(root, (path,)) for path, root in wanted.items())
        case Question.MEMBER:
            argv = joined(_of_member(told, metrics_url))
        case Question.LOOK_AGAIN:
            argv = look_argv()
    return shlex.join(argv)


def member(host: str, texts: Texts, problems: tuple[str, ...], data_dir: str | None = None) -> MemberFacts:
    """Build member facts from the output. `problems` explains missing output."""
    told = answers(texts, data_dir)
    return facts(host, replace(told, problems=(*problems, *told.problems)))


def answers(texts: Texts, data_dir: str | None) -> Answers:
    """Parse the output that has arrived so far."""
    first, own = texts.get(Question.LOOK, ""), texts.get(Question.MEMBER, "")
    look, found = processes.parse(first), site.parse(first)
    told = Answers(
        data_dir,
        look=look,
        look_again=processes.parse(texts.get(Question.LOOK_AGAIN, "")),
        site=found,
        place=papers.parse_place(own),
    )
    pieces = texts.get(Question.CONFIG, "").split(_PAPERS)[1:]
    parsed = (of_file(papers.parse_config(_PAPERS + piece)) for piece in pieces)
    paths = config_paths(look, found, data_dir)
    told = replace(told, configs=dict(zip(paths, parsed, strict=False)))
    since = began_unix_s(look, told.identity.main)
    now = None if look is None else look.unix_s
    pems = papers.parse_papers(own, _certificates(told))
    unseen = "some processes could not be inspected; log in as root or use sudo"
    return replace(
        _asked(told, parse_facts("asks", own) or Facts({})),
        log=papers.parse_log(own, since_unix_s=since, now_unix_s=now),
        certificates=tuple(one for at, pem in pems.items() for one in papers.certificates(at, pem)),
        problems=() if look is None or look.sees_all else (unseen,),
    )


def _of_member(told: Answers, metrics_url: str) -> Iterator[tuple[str, ...]]:
    found = told.identity
    main, flags = found.main, found.flags
    if found.data_dir is not None:
        yield place_argv(found.data_dir, found.root)
    yield log_argv("" if main is None else main.log_path, told.unit or "")
    yield papers_argv(found.root, _certificates(told))
    gateway = _url(best_url(flags, "listen-client-http-urls", "listen-client-urls"))
    pages = _url(best_url(flags, "listen-metrics-urls")) or gateway
    offers = client_files(flags) if gateway.startswith("https:") else ()
    most_s = facts("", told).req_timeout_s + SILENCE_MARGIN_S
    named = [word for one in offers for word in (one.ca, one.cert, one.key)]
    yield asks_argv(pages or metrics_url.removesuffix("/metrics"), gateway, most_s, named)


def _certificates(told: Answers) -> list[str]:
    """Return certificate paths only, never keys: playbook output may be logged or stored."""
    flags = told.identity.flags
    offers = client_files(flags)
    paths = [path for one in offers for path in (one.ca, one.cert)]
    return [path for path in dict.fromkeys((*paths, flags.get("peer-cert-file"))) if path]


def _url(url: SplitResult | None) -> str:
    if url is None or url.port is None:
        return ""
    address = "127.0.0.1" if (url.hostname or "") in _HERE else url.hostname or ""
    return f"{url.scheme}://{host_port(address, url.port)}"


def _asked(told: Answers, asked: Facts) -> Answers:
    """Add etcd's responses. /health makes a linearizable read, so it stands in for one without a gateway."""
    health, read = _tried(asked, "health"), _tried(asked, "linearizable")
    local = _tried(asked, "serializable")
    offers = {one.cert: one for one in client_files(told.identity.flags)}
    return replace(
        told,
        counters=tuple(one for turn in "12" if (one := _counters(asked, turn))),
        status=tuple(said for turn in "12" if (said := _status(asked, turn))),
        members=etcd_api.members(_body(asked, "members")),
        health=health,
        serializable=() if local is None else (local,),
        linearizable=tuple(one for one in (read, health) if one is not None),
        client_files=offers.get(asked.one("cert") or "") if read is not None else None,
    )


def _body(asked: Facts, name: str) -> bytes:
    return "".join(f"{line}\n" for line in asked.all(f"{name}.body")).encode()


def _counters(asked: Facts, turn: str) -> Counters | None:
    at = asked.one(f"at{turn}")
    return None if at is None else counters.parse(_body(asked, f"metrics{turn}"), at_s=float(at))


def _status(asked: Facts, turn: str) -> Status | None:
    return etcd_api.status(_body(asked, f"status{turn}"))


def _tried(asked: Facts, name: str) -> Try | None:
    """Return None if the request was not made, the endpoint does not exist, or curl could not connect."""
    match (asked.one(name) or "").split():
        case [status, before_s, total_s, "0"] if status != "404":
            took_s = float(total_s) - float(before_s)
            said = "" if status == "200" else etcd_api.message(_body(asked, name))
            return Try(status == "200", took_s, said)
        case [_, _, total_s, code] if code == SILENT:
            return Try(None, float(total_s))
        case _:
            return None
