"""Build the commands that the diagnosis playbook runs on a host, and parse their output into member facts.

The scripts are the same as over SSH; etcd is queried with curl on its host. Data hashes, the served certificate and the
clock offset are not collected.
"""

import json
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import replace
from enum import StrEnum
from urllib.parse import SplitResult

from stressor.base.common.framing import ScriptFacts, format_host_port, join_scripts, parse_facts
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import TIMEOUT_MARGIN_S, MemberCounters, MemberStatus, RequestResult
from stressor.safety.etcd.probes import api
from stressor.safety.etcd.probes.discovery import (
    choose_url,
    list_client_certificates,
    list_config_paths,
    parse_installation,
)
from stressor.safety.etcd.probes.facts import HostResponses, build_member_facts, get_process_start_unix_s
from stressor.safety.etcd.probes.flags import parse_etcd_config
from stressor.safety.etcd.probes.host import (
    HIDDEN_PROCESSES,
    extract_config_text,
    parse_certificates,
    parse_data_dir_info,
    parse_files,
    parse_log_tail,
    parse_process_scan,
)
from stressor.safety.etcd.probes.scripts import (
    build_curl_command,
    build_data_dir_command,
    build_installation_command,
    build_log_command,
    build_read_files_command,
    build_scan_command,
    build_start_config_command,
)
from stressor.safety.etcd.probes.start_config import parse_start_config

CURL_TIMEOUT_CODE = "28"
"""curl's exit code for a timeout."""
_FILES_MARKER = "stressor-facts read_files\n"
_LOCAL_ADDRESSES = ("localhost", "0.0.0.0", "::")


class PlaybookQuery(StrEnum):
    """The playbook's queries, in order. Each may depend on the output of earlier ones.

    The values appear in copies of the playbook and in answers files, so they must not change.
    """

    SCAN = "look"
    CONFIG = "config"
    MEMBER = "member"
    RESCAN = "look_again"


QueryOutputs = Mapping[str, str]
"""A host's output so far, by query."""


def build_query_command(query: PlaybookQuery, outputs: QueryOutputs, data_dir: str | None, metrics_url: str) -> str:
    """Return the shell command for `query`, to run as root.

    `data_dir` and `metrics_url` come from the inventory. The URL is used if the member's flags could not be read.
    """
    responses = parse_query_outputs(outputs, data_dir)
    match query:
        case PlaybookQuery.SCAN:
            argv = join_scripts((build_scan_command(), build_installation_command()))
        case PlaybookQuery.CONFIG:
            paths = list_config_paths(responses.scan, responses.installation, data_dir)
            argv = join_scripts(build_read_files_command(root, (path,)) for path, root in paths.items())
        case PlaybookQuery.MEMBER:
            argv = join_scripts(_build_member_commands(responses, metrics_url))
        case PlaybookQuery.RESCAN:
            argv = build_scan_command()
    return shlex.join(argv)


def parse_playbook_member(
    host: str, outputs: QueryOutputs, problems: tuple[str, ...], data_dir: str | None = None
) -> MemberFacts:
    """Build member facts from the output. `problems` explains missing output."""
    responses = parse_query_outputs(outputs, data_dir)
    return build_member_facts(host, replace(responses, problems=(*problems, *responses.problems)))


def parse_query_outputs(outputs: QueryOutputs, data_dir: str | None) -> HostResponses:
    """Parse the output that has arrived so far."""
    scan_output, member_output = outputs.get(PlaybookQuery.SCAN, ""), outputs.get(PlaybookQuery.MEMBER, "")
    scan, installation = parse_process_scan(scan_output), parse_installation(scan_output)
    responses = HostResponses(
        data_dir,
        scan=scan,
        rescan=parse_process_scan(outputs.get(PlaybookQuery.RESCAN, "")),
        installation=installation,
        data_dir_info=parse_data_dir_info(member_output),
        start_config=parse_start_config(parse_facts("start_config", member_output)),
    )
    pieces = outputs.get(PlaybookQuery.CONFIG, "").split(_FILES_MARKER)[1:]
    parsed = (parse_etcd_config(extract_config_text(_FILES_MARKER + piece)) for piece in pieces)
    paths = list_config_paths(scan, installation, data_dir)
    responses = replace(responses, configs=dict(zip(paths, parsed, strict=False)))
    since = get_process_start_unix_s(scan, responses.identity.main)
    now = None if scan is None else scan.unix_s
    pems = parse_files(member_output, _list_certificate_paths(responses))

    return replace(
        _add_etcd_responses(responses, parse_facts("curl", member_output) or ScriptFacts({})),
        log=parse_log_tail(member_output, since_unix_s=since, now_unix_s=now),
        certificates=tuple(item for path, pem in pems.items() for item in parse_certificates(path, pem)),
        problems=() if scan is None or scan.sees_all else (HIDDEN_PROCESSES,),
    )


def _build_member_commands(responses: HostResponses, metrics_url: str) -> Iterator[tuple[str, ...]]:
    identity = responses.identity
    main, flags = identity.main, identity.flags
    if identity.data_dir is not None:
        yield build_data_dir_command(identity.data_dir, identity.root, responses.wal_dir)
    yield build_log_command("" if main is None else main.log_path, responses.unit or "")
    yield build_start_config_command(responses.unit)
    yield build_read_files_command(identity.root, _list_certificate_paths(responses))
    gateway = _format_url(choose_url(flags, "listen-client-http-urls", "listen-client-urls"))
    metrics_base = _format_url(choose_url(flags, "listen-metrics-urls")) or gateway
    candidates = list_client_certificates(flags) if gateway.startswith("https:") else ()
    timeout_s = build_member_facts("", responses).req_timeout_s + TIMEOUT_MARGIN_S
    paths = [path for files in candidates for path in (files.ca, files.cert, files.key)]
    request = json.dumps(api.build_namespace_request(identity.api_datastore.prefix))
    yield build_curl_command(metrics_base or metrics_url.removesuffix("/metrics"), gateway, timeout_s, request, paths)


def _list_certificate_paths(responses: HostResponses) -> list[str]:
    """Return certificate paths only, never keys: playbook output may be logged or stored."""
    flags = responses.identity.flags
    candidates = list_client_certificates(flags)
    paths = [path for files in candidates for path in (files.ca, files.cert)]
    return [path for path in dict.fromkeys((*paths, flags.get("peer-cert-file"))) if path]


def _format_url(url: SplitResult | None) -> str:
    if url is None or url.port is None:
        return ""
    address = "127.0.0.1" if (url.hostname or "") in _LOCAL_ADDRESSES else url.hostname or ""
    return f"{url.scheme}://{format_host_port(address, url.port)}"


def _add_etcd_responses(responses: HostResponses, output: ScriptFacts) -> HostResponses:
    """Add etcd's responses. /health makes a linearizable read, so it stands in for one without a gateway."""
    health, read = _parse_request_result(output, "health"), _parse_request_result(output, "linearizable")
    local = _parse_request_result(output, "serializable")
    candidates = {files.cert: files for files in list_client_certificates(responses.identity.flags)}
    return replace(
        responses,
        counters=tuple(sample for round_number in "12" if (sample := _parse_counter_sample(output, round_number))),
        status=tuple(status for round_number in "12" if (status := _parse_status_sample(output, round_number))),
        members=api.parse_member_list(_get_body(output, "members")),
        served_data=api.parse_member_data(_get_body(output, "namespace")),
        health=health,
        serializable=() if local is None else (local,),
        linearizable=tuple(result for result in (read, health) if result is not None),
        client_files=candidates.get(output.get_last("cert") or "") if read is not None else None,
    )


def _get_body(output: ScriptFacts, name: str) -> bytes:
    return "".join(f"{line}\n" for line in output.get_all(f"{name}.body")).encode()


def _parse_counter_sample(output: ScriptFacts, round_number: str) -> MemberCounters | None:
    uptime = output.get_last(f"at{round_number}")
    body = _get_body(output, f"metrics{round_number}")
    return None if uptime is None else api.parse_counters(body, at_s=float(uptime))


def _parse_status_sample(output: ScriptFacts, round_number: str) -> MemberStatus | None:
    return api.parse_status(_get_body(output, f"status{round_number}"))


def _parse_request_result(output: ScriptFacts, name: str) -> RequestResult | None:
    """Return None if the request was not made, the endpoint does not exist, or curl could not connect."""
    match (output.get_last(name) or "").split():
        case [status, before_s, total_s, "0"] if status != "404":
            took_s = float(total_s) - float(before_s)
            detail = "" if status == "200" else api.parse_error_message(_get_body(output, name))
            return RequestResult(status == "200", took_s, detail)
        case [_, _, total_s, code] if code == CURL_TIMEOUT_CODE:
            return RequestResult(None, float(total_s))
        case _:
            return None
