"""`fairlead images`: registers the commands for the fleet's registry, and builds images from source."""

from __future__ import annotations

import time
from typing import Annotated

import typer
from rich.table import Table

from fairlead_cli.builder.builder import BuildSource, BuiltImage, ImageBuilder
from fairlead_cli.commands.images import registry, sbom
from fairlead_cli.commands.images.prefetch import EXAMPLES, prefetch
from fairlead_cli.framework.options import create_group_app, format_examples
from fairlead_cli.framework.output import OutputFormat, OutputOption, format_document
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.render import show_progress
from fairlead_cli.render.console import print_out
from fairlead_cli.render.rich_console import EscapingConsole

app = create_group_app("images", "Manage images, registries and air-gapped bundles.")
app.command("ls", epilog=format_examples("fairlead images ls", "fairlead images ls --all -o json"))(registry.ls)
app.command(
    "push",
    epilog=format_examples(
        "fairlead images push shop:1.0  # prints 192.0.2.10:7072/docker.io/library/shop:1.0",
        "fairlead images push shop:1.0 --as registry.example.com/shop:1.0",
    ),
)(registry.push)
app.command(
    "rm",
    epilog=format_examples(
        "fairlead images rm shop:1.0",
        "fairlead images rm shop:1.0 --platform linux/arm64",
        "fairlead images rm shop:1.0 shop:1.1 -o json",
    ),
)(registry.rm)
app.command("prune", epilog=format_examples("fairlead images prune --dry-run", "fairlead images prune --yes -o json"))(
    registry.prune
)

ImageNames = Annotated[
    list[str] | None,
    typer.Argument(help="Images to build, from `fairlead images recipes`. Default: all images.", show_default=False),
]


@app.command(
    epilog=format_examples(
        "fairlead images build",
        "fairlead images build etcd kubelet --from source",
        "fairlead images build agent --platform linux/arm64",
        "fairlead images build pause --engine unix:///var/run/docker.sock",
    )
)
def build(
    names: ImageNames = None,
    engine: Annotated[
        str | None, typer.Option(metavar="HOST", help="Also load the images into the Docker Engine at this address.")
    ] = None,
    source: Annotated[
        BuildSource,
        typer.Option(
            "--from",
            help="Where to get images. `upstream` pulls upstream's images and downloads its released binaries. "
            "`source` compiles everything. `auto` uses upstream if it is reachable, and source otherwise.",
        ),
    ] = "auto",
    platform: Annotated[
        str,
        typer.Option(
            help="Platform to build for: linux/amd64 or linux/arm64. Default: this machine's.", show_default=False
        ),
    ] = "",
    refresh: Annotated[
        bool,
        typer.Option("--refresh", help="Rebuild images with current Debian packages, and pull unpinned tags again."),
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Build or pull images into the local cache.

    All images come from one source: a failed pull or download is an error. Cached images are skipped.

    Images that have a Dockerfile are built on the Docker Engine at DOCKER_HOST, or on the local Docker Engine.
    """
    console = EscapingConsole(stderr=True)
    start_time = time.monotonic()
    with show_progress(console) as report:
        builder = ImageBuilder(report=report, source=source, platform=platform, refresh=refresh)
        built = builder.load(names or [], EngineImages(engine)) if engine else builder.build(names or [])
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, [built_image_to_plain(image) for image in built.values()]))
        return
    origins = [image.origin for image in built.values()]
    counts = ", ".join(
        f"{origins.count(origin)} {label}" for origin, label in ORIGIN_LABELS.items() if origin in origins
    )
    console.print(
        f"{len(built)} images ready ({counts}) in {time.monotonic() - start_time:.1f} s. Cache directory: "
        f"{builder.cache.root}"
    )


ORIGIN_LABELS = {"build": "built", "pull": "pulled", "cached": "cached"}


@app.command("recipes", epilog=format_examples("fairlead images recipes", "fairlead images recipes -o json"))
def recipes(output: OutputOption = OutputFormat.TABLE) -> None:
    """List the images that Fairlead can build.

    Shows the build recipe of each image and whether the image is cached.
    """
    builder = ImageBuilder()
    cached = builder.find()
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, [built_image_to_plain(image) for image in cached.values()]))
        return
    table = Table("image", "recipe", "cached", "origin", "id", "MB", box=None, header_style="bold")
    for name, recipe in builder.recipes.recipes.items():
        cached_image = cached.get(name)
        cells = (
            (
                "yes",
                cached_image.provenance.origin,
                cached_image.image_id[7:19],
                f"{get_archive_megabytes(cached_image):.0f}",
            )
            if cached_image
            else ("no", "", "", "")
        )
        table.add_row(recipe.images[0], name, *cells)
    EscapingConsole().print(table)


def get_archive_megabytes(built: BuiltImage) -> float:
    """Return the size of an image's archive in megabytes."""
    return built.archive.stat().st_size / 1e6


def built_image_to_plain(built: BuiltImage) -> dict[str, object]:
    """Convert a built image to a dict for JSON or YAML output."""
    return {
        "recipe": built.name,
        "images": list(built.images),
        "id": built.image_id,
        "archive": str(built.archive),
        "how": built.origin,
        "origin": built.provenance.origin,
        "seconds": round(built.seconds, 2),
    }


app.command("prefetch", epilog=EXAMPLES)(prefetch)
app.command("sbom", epilog=sbom.EXAMPLES)(sbom.sbom)
