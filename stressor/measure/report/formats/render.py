"""Choose the renderer for a value of `-o`, for an ordinary report and for an assessment."""

from stressor.base.common.table import get_table_width
from stressor.measure.report.formats.json import render_json_assessment, render_json_report
from stressor.measure.report.formats.junit import render_junit_assessment, render_junit_report
from stressor.measure.report.formats.markdown import render_markdown_assessment, render_markdown_report
from stressor.measure.report.formats.screen import render_screen_assessment, render_screen_report
from stressor.measure.report.formats.text import render_run_details, render_text_report
from stressor.measure.report.runs import ReportedRuns


def render_runs(runs: ReportedRuns, output: str, arguments: str = "", *, verbose: bool = False) -> str:
    """`arguments` select the same report in a `stressor report` command; by default, the run's ID."""
    if output == "html":
        # Imported lazily, so that the JSON report at the end of a run starts quickly.
        from stressor.measure.report.formats.html.render import render_html_assessment, render_html_report

        if runs.assessment is None:
            return render_html_report(runs.named.journal, runs.named.report)
        return render_html_assessment(runs, verbose=verbose)
    report, assessment, width = runs.named.report, runs.assessment, get_table_width(output)
    if assessment is None:
        renderers = {"json": render_json_report, "markdown": render_markdown_report, "junit": render_junit_report}
        if output in renderers:
            return renderers[output](report)
        return render_text_report(report, width, arguments) if verbose else render_screen_report(report, arguments)
    if output == "json":
        return render_json_assessment(assessment, runs.reports, report)
    if output == "markdown":
        return render_markdown_assessment(assessment, runs.reports, verbose=verbose)
    if output == "junit":
        return render_junit_assessment(assessment, runs.reports)
    details = [render_run_details(report, width) for report in runs.reports] if verbose else []
    return "".join(details) + render_screen_assessment(assessment, runs.reports, arguments, verbose=verbose)
