"""Recognize the format of a result file, and read it with that format's module."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from stressor.base.errors import ConfigError
from stressor.track.regression.results import clusterloader2, grafana, kube_burner, prometheus
from stressor.track.regression.results.model import (
    InvalidJsonTableError,
    ResultFile,
    UnknownFormatError,
    format_problems,
)
from stressor.track.regression.results.table import read_table
from stressor.track.tables.delimited import parse_delimited
from stressor.track.tables.json_rows import JsonItems, build_json_table
from stressor.track.tables.layout import list_header_names
from stressor.track.tables.model import MissingColumnError, ReadOptions, Table, TableError, quote_value
from stressor.track.tables.parse import parse_document

TableReader = Callable[[str, Table, ReadOptions], ResultFile]


def parse_result_file(name: str, text: str, options: ReadOptions) -> ResultFile:
    """Parse the text of the file `name`. Raises ConfigError, which is UnknownFormatError if it is no result file."""
    try:
        document = parse_document(text)
        if isinstance(document, JsonItems):
            return _read_json(name, document, options)
        reader = grafana.read_export if grafana.is_export(name, document) else read_table
        return _read_table(reader, name, parse_delimited(document, list_header_names(options)), options)
    except MissingColumnError as error:
        problem = f"{name}: has no time column: no line names {quote_value(options.time or 'time')}"
        advice = "Add one, or name it with --time. Separate the columns with commas, semicolons or tabs"
        raise UnknownFormatError((f"{problem}. {advice}",)) from error
    except TableError as error:
        raise ConfigError(format_problems(name, [error.problem])) from error


def _read_json(name: str, document: JsonItems, options: ReadOptions) -> ResultFile:
    first = document.items[0].value if document.items else None
    if kube_burner.is_document(first):
        file = kube_burner.read_documents(name, document.items, options)
    elif clusterloader2.is_summary(first):
        file = clusterloader2.read_summary(name, document.items)
    elif prometheus.is_response(first):
        file = prometheus.read_responses(name, document.items)
    else:
        return _read_json_table(name, document, options)
    # The part before a syntax error may lack the values that matter.
    if document.problems:
        raise ConfigError(format_problems(name, document.problems))
    return file


def _read_json_table(name: str, document: JsonItems, options: ReadOptions) -> ResultFile:
    error_type = ConfigError if document.problems else InvalidJsonTableError
    try:
        return _read_table(read_table, name, build_json_table(document), options)
    except TableError as error:
        raise error_type(format_problems(name, [*document.problems, error.problem])) from error
    except ConfigError as error:
        if isinstance(error, UnknownFormatError) and not document.problems:
            raise
        raise error_type(error.problems) from error


def _read_table(reader: TableReader, name: str, table: Table, options: ReadOptions) -> ResultFile:
    return replace(reader(name, table, options), reread=partial(_read_table, reader, name, table))
