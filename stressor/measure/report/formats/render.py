"""Choose the renderer for a value of `-o`, for an ordinary report and for an assessment."""

from stressor.base.common.table import get_table_width
from stressor.measure.report.formats.json import render_json_assessment, render_json_report
from stressor.measure.report.formats.junit import render_junit_assessment, render_junit_report
from stressor.measure.report.formats.markdown import render_markdown_assessment, render_markdown_report
from stressor.measure.report.formats.screen import render_screen_assessment, render_screen_report
from stressor.measure.report.formats.text import render_run_details, render_text_report
from stressor.measure.report.results.reported_runs import ReportedRuns


def render_runs(runs: ReportedRuns, output: str, run_argument: str = "", *, verbose: bool = False) -> str:
    """`run_argument` selects an ordinary report's journal in a command; by default, the run's ID."""
    report, is_running = runs.named.report, runs.named.is_running
    if output == "html":
        # Imported lazily, so that the JSON report at the end of a run starts quickly.
        from stressor.measure.report.formats.html.render import render_html_assessment, render_html_report

        if runs.assessment is None:
            return render_html_report(runs.named.journal, report, is_running=is_running)
        return render_html_assessment(runs, verbose=verbose)
    width = get_table_width(output)
    if runs.assessment is None:
        renderers = {"json": render_json_report, "markdown": render_markdown_report, "junit": render_junit_report}
        if output in renderers:
            return renderers[output](report, is_running=is_running)
        if verbose:
            return render_text_report(report, width, run_argument, is_running=is_running)
        return render_screen_report(report, run_argument, is_running=is_running)
    if output == "json":
        return render_json_assessment(runs)
    if output == "markdown":
        return render_markdown_assessment(runs, verbose=verbose)
    if output == "junit":
        return render_junit_assessment(runs, verbose=verbose)
    details = []
    for run in runs.runs if verbose else ():
        details.append(render_run_details(run.report, width, runs.requirements_file, is_running=run.is_running))
    return "".join(details) + render_screen_assessment(runs, verbose=verbose)
