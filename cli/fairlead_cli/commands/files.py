"""`fairlead fleet files`: lists and prints the example and configuration files that ship with Fairlead."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead_cli.framework.options import create_command_app, format_examples
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.render.tables import format_table
from fairlead_cli.system import shipped_files
from fairlead_wire.errors import Missing

app = create_command_app()

FILES = {
    path.name: (path, description)
    for path, description in (
        (shipped_files.POD, "example pod for testing a cluster"),
        (
            shipped_files.SPEC,
            "cluster spec for `fairlead lab` (references DNS zone files in a directory next to the spec)",
        ),
        (shipped_files.UNITS / "fairlead-controller.service", "systemd unit for the controller"),
        (shipped_files.UNITS / "fairlead-agent.service", "systemd unit for the agent"),
        (shipped_files.MONITORING / "fairlead-alerts.yaml", "Prometheus alerting rules"),
        (shipped_files.MONITORING / "fairlead-grafana.json", "Grafana dashboard"),
        (shipped_files.MONITORING / "kube-prometheus-stack.yaml", "Helm values for kube-prometheus-stack"),
    )
}


@app.command(
    epilog=format_examples(
        "fairlead fleet files",
        "fairlead fleet files fairlead-agent.service > /etc/systemd/system/fairlead-agent.service",
    )
)
def files(
    name: Annotated[str, typer.Argument(metavar="[NAME]", help="File to print. Default: list all files.")] = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List or print the files that ship with Fairlead.

    These include systemd units, Prometheus alerting rules, a Grafana dashboard, an example cluster spec and an example
    pod.
    """
    if not name:
        rows = [(file_name, description, str(path)) for file_name, (path, description) in FILES.items()]
        data = [dict(zip(("name", "description", "path"), row, strict=True)) for row in rows]
        print_result(output, data, lambda: format_table(("NAME", "DESCRIPTION", "PATH"), rows))
    elif name in FILES:
        content = FILES[name][0].read_text(encoding="utf-8")
        print_result(output, {"name": name, "content": content}, lambda: content.removesuffix("\n"))
    else:
        raise Missing(
            f"Fairlead does not include a file named {name}.", "Run `fairlead fleet files` to list the included files."
        )
