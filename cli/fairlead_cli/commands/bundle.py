"""`fairlead images bundle`: creates, verifies, describes, loads and imports files with all images of a release."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.variant import BuildVariant
from fairlead_cli.bundle import atomic_output, kubernetes_release, render, selection
from fairlead_cli.bundle import create as bundle_create
from fairlead_cli.bundle import load as bundle_load
from fairlead_cli.bundle import sbom as bundle_sbom
from fairlead_cli.bundle.document import ImageEntry
from fairlead_cli.bundle.open_verified import open_verified_bundle
from fairlead_cli.bundle.reader import Bundle, open_bundle
from fairlead_cli.framework.options import create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, format_document, print_document, print_result
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.progress import ProgressCallback, StepReporter
from fairlead_cli.images.render import show_progress
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.rich_console import EscapingConsole
from fairlead_cli.system.shipped_files import ROOT
from fairlead_wire.errors import Invalid
from fairlead_wire.images.platforms import get_architecture

if TYPE_CHECKING:
    from fairlead_cli.bundle.upload import ImportResult

app = create_group_app("bundle", "Manage image bundles for air-gapped installation.")

BundleFile = Annotated[Path, typer.Argument(metavar="FILE", help="Path to the bundle file.")]
ImageNames = Annotated[
    list[str] | None,
    typer.Argument(metavar="[IMAGE]...", help="Image names. Default: all images in the bundle.", show_default=False),
]
DigestOption = Annotated[
    str, typer.Option("--digest", metavar="DIGEST", help="Fail unless the bundle has this digest.")
]
PlatformFilter = Annotated[
    list[str] | None,
    typer.Option(
        "--platform",
        metavar="PLATFORM",
        help="Use only the images for this platform, such as linux/arm64 or arm64. Default: all platforms in the "
        "bundle.",
        show_default=False,
    ),
]


@app.command(
    epilog=format_examples(
        "fairlead images bundle create --out fairlead.tar.gz",
        "fairlead images bundle create --platform amd64,arm64 --out mixed.tar.gz",
        "fairlead images bundle create --refresh --out patched.tar.gz  # with current security updates",
        "fairlead images bundle create --with runc=1.5.4 --only containerd --out runc.tar.gz",
        "fairlead images bundle create --for-lab --out lab.tar.gz  # for `fairlead lab up --bundle`",
    )
)
def create(
    kubernetes: Annotated[
        str | None,
        typer.Option(
            "--kubernetes",
            metavar="VERSION",
            help="Kubernetes version. Default: v1.37.2.",
        ),
    ] = None,
    with_values: Annotated[
        list[str] | None,
        typer.Option(
            "--with",
            metavar="PROGRAM=VERSION",
            help="Use another patch version of a program, such as runc=1.5.4. Can be repeated. Default: the versions "
            "that Fairlead pins.",
        ),
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option(
            "--out",
            metavar="FILE",
            help="Required. Path of the bundle. An existing file is overwritten only after the bundle is complete.",
        ),
    ] = None,
    source: Annotated[
        Literal["auto", "upstream", "source"],
        typer.Option(
            "--from",
            help="Where to get images: `upstream` pulls upstream's images and downloads its released programs. "
            "`source` builds from source code. `auto` uses upstream if it is reachable. A failed pull is an error.",
        ),
    ] = "auto",
    platforms: Annotated[
        list[str] | None,
        typer.Option(
            "--platform",
            metavar="PLATFORM",
            help="Platform (CPU architecture) of the servers: linux/amd64 or linux/arm64. Repeat the option, or "
            "separate platforms with commas. Default: this machine's platform.",
            show_default=False,
        ),
    ] = None,
    refresh: Annotated[
        bool,
        typer.Option(
            "--refresh",
            help="Pull moving tags again, and rebuild Debian-based images with current packages, to get security "
            "updates.",
        ),
    ] = False,
    for_lab: Annotated[
        bool,
        typer.Option(
            "--for-lab",
            help="Also include the images that `fairlead lab` needs: the lab server image and nginx.",
        ),
    ] = False,
    only: Annotated[
        list[str] | None,
        typer.Option(
            "--only",
            metavar="IMAGE",
            help="Include only this image, such as keepalived. Can be repeated. Default: all.",
        ),
    ] = None,
    compress: Annotated[bool, typer.Option("--compress/--no-compress", help="Compress the file with gzip.")] = True,
    output: Annotated[
        OutputFormat, typer.Option("--output", help="Output format. Short form: -o.")
    ] = OutputFormat.TABLE,
    short_values: Annotated[list[str] | None, typer.Option("-o", hidden=True)] = None,
) -> None:
    """Create a bundle with all images for a Kubernetes version.

    Use the bundle to install a cluster offline (air-gapped). The bundle records the origin and upstream digest of each
    image, and includes a software bill of materials (SBOM).

    Bundles are reproducible: the same images produce the same digest on any machine. The command prints the
    digest. Publish it with the file so that users can verify their copy.
    """
    out, output = _resolve_short_options(short_values or [], out, output)
    start_time = time.monotonic()
    versions = selection.parse_versions(with_values or [])
    catalog = load_recipes(ROOT, kubernetes or "", versions)
    kubernetes = catalog.release if kubernetes is None else kubernetes
    targets = selection.parse_platforms(platforms or [selection.get_local_platform()])
    # A foreign platform comes first, so that missing emulation is reported before a long build.
    targets.sort(key=lambda platform: platform == selection.get_local_platform())
    recipes = kubernetes_release.list_kubernetes_release_recipes(kubernetes, catalog, for_lab=for_lab, only=only or ())
    atomic_output.check_destination(out)
    # One decision for all platforms, so that they cannot get their images from different sources.
    probe = ImageBuilder(
        source=source,
        platform=targets[0],
        kubernetes=kubernetes,
        versions=versions,
        refresh=refresh,
        prefer_cached=False,
    )
    chosen = probe.choose_source(recipes)
    print_err(render.format_source_choice(source, chosen))
    caveats: list[str] = []
    for platform in targets:
        variant = BuildVariant(catalog, chosen, get_architecture(platform))
        caveats += kubernetes_release.list_caveats(kubernetes, variant, only or (), for_lab=for_lab)
    for line in dict.fromkeys(caveats):
        print_err(line)
    with show_progress_on_stderr() as report:
        builders = {
            platform: ImageBuilder(
                report=_prefix_steps(report, platform) if len(targets) > 1 else report,
                source=chosen,
                platform=platform,
                kubernetes=kubernetes,
                versions=versions,
                refresh=refresh,
            )
            for platform in targets
        }
        step = StepReporter("bundle", report, time.monotonic)
        created = bundle_create.create_bundle(
            builders, kubernetes, out, step, for_lab=for_lab, only=only or (), compress=compress
        )
        step.finish("written")
    document = created.document
    if output is OutputFormat.TABLE:
        print_err(render.format_sources_table(document.entries))
    print_err(f"Wrote {out} in {time.monotonic() - start_time:.1f} s: {render.format_summary(document)}")
    for line in (render.format_origins(document.entries), *render.format_unknown_licenses(document)):
        print_err(line)
    print_result(output, render.bundle_to_plain(created.digest, document, document.images), lambda: created.digest)


def _resolve_short_options(values: list[str], out: Path | None, output: OutputFormat) -> tuple[Path, OutputFormat]:
    """Return the bundle's path and the output format. `-o` sets either, because it was released as short for --out."""
    for value in values:
        if out is not None and value in list(OutputFormat):
            output = OutputFormat(value)
        else:
            out = Path(value)
    if out is None:
        raise Invalid("The path of the bundle is missing.", "Add `--out FILE`.")
    return out, output


@app.command(
    "verify",
    epilog=format_examples(
        "fairlead images bundle verify b.tar", "fairlead images bundle verify b.tar --digest sha256:…"
    ),
)
def check(file: BundleFile, digest: DigestOption = "", output: OutputOption = OutputFormat.TABLE) -> None:
    """Verify the integrity of a bundle.

    Checks every digest (checksum) and reference in the bundle. Reports all problems, and exits with code 1 if there are
    any.
    """
    bundle = verify_with_progress(file, digest)
    data = render.bundle_to_plain(bundle.digest, bundle.document, bundle.document.images)
    print_result(output, data, lambda: f"{file} is valid: {bundle.digest}, {render.format_summary(bundle.document)}")
    if not digest:
        print_err("Note: Bundles are not signed. To detect tampering, add --digest with a digest that you trust.")


@app.command(
    epilog=format_examples(
        "fairlead images bundle show b.tar",
        "fairlead images bundle show b.tar --sources",
        "fairlead images bundle show b.tar --parts kubelet",
        "fairlead images bundle show b.tar -o json",
    )
)
def show(
    file: BundleFile,
    names: ImageNames = None,
    parts: Annotated[
        bool, typer.Option("--parts", help="List the packages and modules in each image, with their licenses.")
    ] = False,
    sources: Annotated[
        bool,
        typer.Option("--sources", help="List the upstream digest or download checksums of each image and program."),
    ] = False,
    platforms: PlatformFilter = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the images in a bundle.

    Shows digests, sizes, platforms, origins and licenses without reading the image layers. To check the layers, run
    `fairlead images bundle verify`.
    """
    bundle = open_bundle(file)
    document = bundle.document
    wanted = selection.parse_platforms(platforms or [])
    entries = selection.filter_entries(document, names or [], wanted)
    images = [entry for entry in entries if isinstance(entry, ImageEntry)]
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, render.bundle_to_plain(bundle.digest, document, images)))
        return
    tables = [render.format_sources_table(entries)] if sources else []
    tables += [render.format_packages_table(entries)] if parts else []
    print_out("\n\n".join(tables) or render.format_images_table(images))
    print_err(f"{bundle.digest}: {render.format_summary(document)} {render.format_origins(document.entries)}")


@app.command(
    epilog=format_examples(
        "fairlead images bundle sbom b.tar > sbom.cdx.json  # all images",
        "fairlead images bundle sbom b.tar kubelet --platform arm64 | grype",
        "fairlead images bundle sbom b.tar --out-dir sboms  # one file for each image, for `trivy sbom`",
    )
)
def sbom(
    file: BundleFile,
    names: ImageNames = None,
    platforms: PlatformFilter = None,
    out_dir: Annotated[
        Path | None,
        typer.Option(
            "--out-dir",
            metavar="DIR",
            help="Write one SBOM for each image and platform to this directory, and print the paths. Default: print "
            "one SBOM of all selected images.",
        ),
    ] = None,
) -> None:
    """Print the SBOM of a bundle in CycloneDX JSON.

    The software bill of materials (SBOM) lists the packages in each image with their package URLs and licenses.
    Vulnerability scanners such as Grype and Trivy can read it.
    """
    bundle = open_bundle(file)
    entries = selection.filter_entries(bundle.document, names or [], selection.parse_platforms(platforms or []))
    if out_dir:
        print_out("\n".join(map(str, bundle_sbom.write_sbom_files(bundle, entries, out_dir))))
    else:
        print_out(bundle_sbom.read_sbom(bundle, entries).decode(errors="replace"))
    for warning in bundle_sbom.list_scan_warnings(entries, is_combined=not out_dir):
        print_err(warning)


@app.command(
    epilog=format_examples(
        "fairlead images bundle load b.tar  # load into the local Docker Engine",
        "fairlead images bundle load b.tar kubelet etcd --to ssh://root@server",
        "fairlead images bundle load b.tar --to docker-archive:- | ssh root@server docker load",
    )
)
def load(
    file: BundleFile,
    names: ImageNames = None,
    to: Annotated[
        str,
        typer.Option(
            "--to",
            metavar="WHERE",
            help="Destination: a Docker Engine address, docker-archive:FILE or docker-archive:- (stdout). Default: "
            "the local Docker Engine.",
        ),
    ] = "",
    platform: Annotated[
        str,
        typer.Option(
            "--platform",
            metavar="PLATFORM",
            help="Platform of the images to load, such as linux/arm64. Default: the Docker Engine's platform. An "
            "archive requires this option if the bundle has several platforms.",
        ),
    ] = "",
    digest: DigestOption = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Load images from a bundle into a Docker Engine.

    Verifies the bundle first. Images keep their original names, such as registry.k8s.io/etcd, and also get the
    build tags that clusters run them by. Images that Docker already has are skipped.
    """
    if ":" not in to and to:
        raise Invalid(
            f"`{to}` is not a valid destination for --to.",
            f"Use a Docker Engine address such as unix:///var/run/docker.sock, or {bundle_load.ARCHIVE_PREFIX}FILE.",
        )
    if to == f"{bundle_load.ARCHIVE_PREFIX}-" and output is not OutputFormat.TABLE:
        raise Invalid("Cannot write both the archive and the result to stdout.", "Remove --output.")
    requested = selection.parse_platforms([platform] if platform else [])
    engine = None if to.startswith(bundle_load.ARCHIVE_PREFIX) else EngineImages(to or None)
    bundle = verify_with_progress(file, digest)
    chosen = bundle_load.choose_platform(bundle.document, requested, engine)
    images = selection.filter_images(bundle.document, names or [], [chosen])
    entries = bundle_load.add_build_references(bundle.document, images)
    with show_progress_on_stderr() as report:
        step = StepReporter("load", report, time.monotonic)
        if engine is None:
            bundle_load.export_archive(bundle, entries, to.removeprefix(bundle_load.ARCHIVE_PREFIX), step)
            step.finish("written")
            loaded = len(entries)
        else:
            loaded = len(bundle_load.load_into_engine(bundle, entries, engine, step))
            step.finish("loaded")
    if engine is not None:
        print_err(f"Images: {loaded} loaded, {len(entries) - loaded} already present ({chosen}).")
    print_document(output, {"platform": chosen, "loaded": loaded, "already_present": len(entries) - loaded})


@app.command(
    "import",
    epilog=format_examples(
        "fairlead images bundle import b.tar  # make all images available to all nodes",
        "fairlead images bundle import b.tar kubelet etcd --digest sha256:…",
    ),
)
def import_(
    context: typer.Context,
    file: BundleFile,
    names: ImageNames = None,
    platforms: PlatformFilter = None,
    digest: DigestOption = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Import images from a bundle into the fleet's registry.

    Verifies the bundle and uploads its images to the controller's built-in registry, which all nodes pull from. Layers
    that the registry already has are skipped. To resume an interrupted import, run the command again.

    An import does not change running clusters. To roll out changed images, run `fairlead plan` and `fairlead apply`.
    """
    # Imported here so that the other commands, which need no controller, start faster.
    from fairlead_cli.bundle import upload as bundle_upload

    wanted = selection.parse_platforms(platforms or [])
    bundle = verify_with_progress(file, digest)
    entries = selection.filter_images(bundle.document, names or [], wanted)
    with show_progress_on_stderr() as report:
        step = StepReporter("import", report, time.monotonic)
        result = run_with_client(context, lambda client: bundle_upload.import_images(client, bundle, entries, step))
        step.finish("imported")
    print_result(output, _import_result_to_plain(result), lambda: _format_import_result(result))


def _format_import_result(result: ImportResult) -> str:
    """Summarize an import with one line for each platform, followed by the next step for affected clusters."""
    from fairlead_cli.commands.images.registry import format_upload_result

    lines = [f"{platform}: {format_upload_result(upload)}" for platform, upload in result.uploads.items()]
    if result.clusters:
        lines.append(
            f"Running containers are unchanged. To preview the rollout of the changed images, run `fairlead plan -f "
            f"FILE` with the spec of each cluster: {', '.join(result.clusters)}."
        )
    return "\n".join(lines)


def _import_result_to_plain(result: ImportResult) -> dict[str, object]:
    """Convert the result of an import to a dict for JSON or YAML output."""
    uploads = result.uploads
    return {
        "registry": next((upload.registry for upload in uploads.values()), ""),
        "images": [
            {**to_plain(image), "platform": platform, "new": (image.reference, image.digest) in upload.changed}
            for platform, upload in uploads.items()
            for image in upload.images
        ],
        "sent_blobs": sum(upload.blobs for upload in uploads.values()),
        "sent_bytes": sum(upload.size for upload in uploads.values()),
        "clusters": list(result.clusters),
    }


def _prefix_steps(report: ProgressCallback, platform: str) -> ProgressCallback:
    """Return a progress callback that puts the platform before each step's name."""
    return lambda progress: report(replace(progress, step=f"{platform} {progress.step}"))


def verify_with_progress(file: Path, digest: str) -> Bundle:
    """Verify a bundle with a progress display and open it.

    Raises Invalid if it is invalid or has a different digest.
    """
    with show_progress_on_stderr() as report:
        step = StepReporter("verify", report, time.monotonic)
        bundle = open_verified_bundle(file, digest, step)
        step.finish("verified")
    return bundle


@contextmanager
def show_progress_on_stderr() -> Iterator[ProgressCallback]:
    """Yield a progress callback that writes to standard error."""
    with show_progress(EscapingConsole(stderr=True)) as report:
        yield report
