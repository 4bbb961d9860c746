"""`fairlead docker images`: lists images."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Annotated, Any

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import AllNodes, ClusterName, NodeNames, resolve_all_flag, to_node_resource
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.filters import Filters, parse_filters
from fairlead_cli.docker.formatting import units
from fairlead_cli.docker.formatting.references import NONE, DisplayReference, split_reference
from fairlead_cli.docker.listing import LIST_TIMEOUT_SECONDS, FormatOption, ListCommand, RowLayout, Rows, build_layout
from fairlead_cli.docker.template.evaluator import GoTemplate, TemplateRow
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app
from fairlead_cli.render.plain_values import to_plain

QUIET = "{{.ID}}"
CREATED = "{{if .CreatedSince}}{{.CreatedSince}}{{else}}N/A{{end}}"
COLUMNS = "{{.Repository}}\t{{.Tag}}\t{{.ID}}\t" + CREATED + "\t{{.Size}}"
WITH_DIGESTS = "{{.Repository}}\t{{.Tag}}\t{{.Digest}}\t{{.ID}}\t" + CREATED + "\t{{.Size}}"
HEADERS = {
    "ID": "IMAGE ID",
    "Repository": "REPOSITORY",
    "Tag": "TAG",
    "Digest": "DIGEST",
    "CreatedSince": "CREATED",
    "CreatedAt": "CREATED AT",
    "Size": "SIZE",
    "VirtualSize": "SIZE",
    "SharedSize": "SHARED SIZE",
    "UniqueSize": "UNIQUE SIZE",
    "Containers": "CONTAINERS",
}
UNKNOWN = "N/A"

app = create_command_app()


@docker_command(
    app,
    "fairlead docker images                               # if the fleet has one node",
    "fairlead docker images --node web-1 shop             # only the shop repository",
    "fairlead docker images --all -f dangling=true -q",
    "fairlead docker images --cluster main --format '{{.Node}} {{.Repository}}:{{.Tag}} {{.Size}}'",
)
def images(
    context: typer.Context,
    reference: Annotated[
        str,
        typer.Argument(metavar="[REPOSITORY[:TAG]]", help="List only images of this repository.", show_default=False),
    ] = "",
    all_images: Annotated[
        bool, typer.Option("-a", "--all-images", help="Include intermediate and untagged images.")
    ] = False,
    quiet: Annotated[bool, typer.Option("-q", "--quiet", help="Print only image IDs.")] = False,
    digests: Annotated[bool, typer.Option("--digests", help="Include image digests.")] = False,
    no_trunc: Annotated[bool, typer.Option("--no-trunc", help="Do not truncate image IDs.")] = False,
    filter_texts: Filters = None,
    format_text: FormatOption = "",
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """List images.

    Works like `docker images`. Use -a to include intermediate and untagged images. --all selects all nodes, unless you
    also use --node or --cluster. In that case, --all is the same as -a.
    """
    now = time.time()
    all_objects, selector = resolve_all_flag(node, cluster, all_nodes)
    if not all_images and not all_objects and not any(text.startswith("dangling=") for text in filter_texts or ()):
        filter_texts = [*(filter_texts or ()), "dangling=false"]
    has_digests = "Digest" in GoTemplate(format_text.removeprefix("table")).list_used_fields()
    if digests and not has_digests and format_text.startswith("table "):
        format_text += "\t{{.Digest}}"

    async def fetch_images(client: Client, name: str) -> Any:
        request = docker_pb2.ListImagesRequest(
            node=to_node_resource(name),
            all=all_images or all_objects,
            reference=reference,
            filters=parse_filters(filter_texts),
        )
        return await client.call(client.docker.ListImages, request, LIST_TIMEOUT_SECONDS)

    def choose_layout(multi_node: bool, table_rows: Rows) -> RowLayout:
        return build_layout(
            format_text or (QUIET if quiet else ""), WITH_DIGESTS if digests else COLUMNS, HEADERS, multi_node
        )

    def build_rows(response: docker_pb2.ListImagesResponse, name: str) -> Rows:
        return [
            item
            for image in response.images
            for item in build_image_rows(image, name, now, no_trunc, digests or has_digests)
        ]

    list_command = ListCommand(
        fetch_images, build_rows, lambda response: [to_plain(item) for item in response.images], "images", choose_layout
    )
    list_command.run(context, selector, output)


def build_image_rows(
    image: docker_pb2.DockerImage, node: str, now: float, no_trunc: bool, digests: bool
) -> Iterator[TemplateRow]:
    """Yield a row of template fields for each name of an image."""
    for name in _list_image_references(image, digests):
        yield TemplateRow(
            ID=image.id if no_trunc else units.shorten_id(image.id),
            Repository=name.repository,
            Tag=name.tag,
            Digest=name.digest,
            CreatedSince="" if image.created <= units.GO_ZERO_TIME else units.format_time_ago(image.created, now),
            CreatedAt=units.format_go_time(image.created),
            Size=units.format_decimal_size(image.size),
            VirtualSize=units.format_decimal_size(image.size, 4),
            SharedSize=UNKNOWN,
            UniqueSize=UNKNOWN,
            Containers=UNKNOWN,
            Node=node,
        )


def _list_image_references(image: docker_pb2.DockerImage, digests: bool) -> Iterator[DisplayReference]:
    """Yield the references to display for an image: its tags, then its untagged digests, or else one "<none>".

    With `digests`, each tag is repeated for every digest of its repository.
    """
    tags = [split_reference(tag) for tag in image.tags if tag != f"{NONE}:{NONE}"]
    digest_references = [split_reference(digest) for digest in image.digests if digest != f"{NONE}@{NONE}"]
    if not tags and not digest_references:
        yield DisplayReference(NONE, NONE, NONE)
    for name in tags:
        matching = [item.digest for item in digest_references if item.repository == name.repository]
        if digests and matching:
            yield from (name._replace(digest=digest) for digest in matching)
        else:
            yield name._replace(digest=NONE)
    yield from _list_untagged_references(tags, digest_references, digests)


def _list_untagged_references(
    tags: list[DisplayReference], digest_references: list[DisplayReference], digests: bool
) -> Iterator[DisplayReference]:
    """Yield a reference for each repository that has no tag of the image, or with `digests` for each of its digests."""
    tagged_repositories = {name.repository for name in tags}
    untagged = [item for item in digest_references if item.repository not in tagged_repositories]
    if not digests:
        repositories = dict.fromkeys(item.repository for item in untagged)
        untagged = [DisplayReference(repository) for repository in repositories]
    for candidate in untagged:
        yield candidate._replace(tag=NONE, digest=candidate.digest or NONE)
