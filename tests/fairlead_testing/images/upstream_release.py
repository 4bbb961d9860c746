"""Fills the upstream stand-in with a whole release: source-built programs in the shape of upstream's artifacts.

The programs are compiled without our patches, because users who install from upstream do not get those.
"""

from __future__ import annotations

import io
import json
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath

from fairlead_cli.builder import layers
from fairlead_cli.builder.builder import BuiltImage, ImageBuilder
from fairlead_cli.builder.recipe import Download
from fairlead_cli.builder.upstream.download import ARCHIVE_SUFFIXES
from fairlead_cli.images import archive
from fairlead_cli.images.blob_reader import open_blob
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.images.upstream_server import UpstreamServer, read_blob, run_upstream_server
from fairlead_wire.images.versions import VERSIONS_FILE

GO_RUNNER = {"Entrypoint": ["/go-runner"], "Cmd": None, "User": "0"}
UPSTREAM_CONFIGS = {
    "kube-apiserver": GO_RUNNER,
    "kube-controller-manager": GO_RUNNER,
    "kube-scheduler": GO_RUNNER,
    "kube-proxy": {"Entrypoint": None, "Cmd": None},
    "etcd": {"Entrypoint": None, "Cmd": ["/usr/local/bin/etcd"], "User": "0"},
    "coredns": {"Entrypoint": ["/coredns"], "User": "65532:65532"},
    "local-path-provisioner": {"Entrypoint": None, "Cmd": ["local-path-provisioner"]},
}
"""How upstream's image configurations differ from ours. The wrappers are absent, so a task that relies on one fails."""
UPSTREAM_PATHS = {"coredns": {"/coredns": "usr/local/bin/coredns"}}
"""The only files of images whose layout differs from ours, each with its path in our image."""
_NETWORK_PROGRAMS = "sh dash cat chmod grep ln rm sleep wc nft iptables* ip6tables* xtables-* kmod modprobe"
UPSTREAM_PROGRAMS = {
    "kube-proxy": f"kube-proxy {_NETWORK_PROGRAMS}",  # kubernetes/release, images/build/distroless-iptables
    "flannel": f"flanneld ip {_NETWORK_PROGRAMS}",  # flannel-io/flannel, images/Dockerfile
    "busybox": "*",
    "nginx": "nginx",  # in addition to Debian's layer
}
"""The programs that upstream's image also has, for each image that we build from Debian packages.

The other images have only programs that upstream has at the same paths. The `nft` of kube-proxy keeps our wrapper,
with which it writes the same sets as upstream's older version.
"""
DEBIAN_IMAGES = ("debian", "nginx")
DEBIAN_DIRECTORIES = ("var/lib/dpkg", "usr/share/doc", "usr/share/common-licenses")
_SUBSTITUTION = re.compile(r"^\[\[trimmed\.[\w-]+\.substitutions\]\]\n.*?(?=^\[|\Z)", re.MULTILINE | re.DOTALL)
# Linking the kubelet against glibc would recompile most of Kubernetes. This launcher needs glibc in the same way.
DYNAMIC_LAUNCHER = r"""
#define _GNU_SOURCE
#include <sys/mman.h>
#include <unistd.h>
__asm__(".section .rodata\nprogram: .incbin \"program\"\nprogram_end:\n.text");
extern const char program[], program_end[];
int main(int argc, char **argv, char **envp) {
    int file = memfd_create("program", MFD_CLOEXEC);
    if (write(file, program, program_end - program) == program_end - program) fexecve(file, argv, envp);
    return 126;
}
"""


@contextmanager
def serve_release(directory: Path) -> Iterator[tuple[UpstreamServer, Path]]:
    """Serve the default release, and yield the server with a copy of this checkout that pins what it serves."""
    with run_upstream_server(directory / "served") as upstream:
        yield upstream, copy_checkout(directory / "clone", publish_release(upstream))


def publish_release(upstream: UpstreamServer) -> dict[str, str]:
    """Serve every upstream image and released file of the default release, and return their digests."""
    with tempfile.TemporaryDirectory() as directory:
        return _publish_builds(upstream, create_unpatched_builder(Path(directory)))


def create_unpatched_builder(directory: Path) -> ImageBuilder:
    """Return a builder for a copy of this checkout whose programs from upstream have no patches."""
    recipes = ImageBuilder(copy_checkout(directory)).recipes
    pulled = (recipe for recipe in recipes.recipes.values() if recipe.upstream)
    modules = {binary.module for recipe in pulled for binary in recipe.binaries}
    modules |= {download.module for download in recipes.downloads}
    for name in modules:
        path = recipes.get_module_dir(name) / "module.toml"
        path.write_text(_SUBSTITUTION.sub("", path.read_text(encoding="utf-8")), encoding="utf-8")
    builder = ImageBuilder(directory, source="source")
    for name in modules:
        assert not any(trimmed.substitutions for trimmed in builder.recipes.modules[name].trimmed.values()), name
    return builder


def _publish_builds(upstream: UpstreamServer, builder: ImageBuilder) -> dict[str, str]:
    names = [name for name, recipe in builder.recipes.recipes.items() if recipe.upstream and not recipe.on_demand]
    for name in names:
        is_reviewed = builder.recipes.recipes[name].kind == "static" or name in (*UPSTREAM_PROGRAMS, *DEBIAN_IMAGES)
        assert is_reviewed, f"List the programs of upstream's {name} image in UPSTREAM_PROGRAMS."
    digests = {
        built.images[0]: upstream.publish_image(
            built.images[0], {builder.architecture: _reshape_image(built, upstream.directory)}
        )
        for built in builder.build(names).values()
    }
    for download in builder.recipes.downloads:
        url = download.url.format(release=builder.recipes.release, architecture=builder.architecture)
        digests[url] = upstream.publish_file(
            url, _package_programs(download, builder, upstream.directory), download.checksums
        )
    return digests


def copy_checkout(target: Path, digests: dict[str, str] | None = None) -> Path:
    """Copy the files of this checkout that Git does not ignore. `digests` replace the upstream pins."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True, timeout=60).stdout
    for name in listed.split("\0"):
        if (ROOT / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, target / name)
    if digests:
        recipes = ImageBuilder().recipes
        lines = []
        for table, pinned in (("digests", recipes.digests), ("checksums", recipes.checksums)):
            lines += [f"[{table}]", *(f'"{name}" = "{digest}"' for name, digest in digests.items() if name in pinned)]
        path = target / VERSIONS_FILE.resolve().relative_to(ROOT)
        versions = path.read_text(encoding="utf-8").partition("\n[digests]\n")[0]
        path.write_text("\n".join([versions, *lines]), encoding="utf-8")
    return target


def _reshape_image(built: BuiltImage, scratch: Path) -> archive.Image:
    """Return a source-built image with upstream's entry point, user and files, and without Fairlead's labels."""
    [image] = archive.read_images_in_place(built.archive)
    original, blobs = json.loads(read_blob(image.config)), image.layers
    if paths := UPSTREAM_PATHS.get(built.name):
        for source in paths.values():
            assert archive.extract_file(image, source, scratch / Path(source).name)
        entries = {path: layers.LayerFile(scratch / Path(source).name, 0o755) for path, source in paths.items()}
        layers.write_layer(entries, scratch / "layer")
        blobs = (archive.adopt_blob(scratch, scratch / "layer"),)
    elif programs := UPSTREAM_PROGRAMS.get(built.name):
        base = blobs[:1] if built.name in DEBIAN_IMAGES else ()
        directories = () if base else DEBIAN_DIRECTORIES
        blobs = (*base, *(_strip_layer(blob, programs.split(), directories, scratch) for blob in blobs[len(base) :]))
    settings = original["config"] | {"Labels": None} | UPSTREAM_CONFIGS.get(built.name, {})
    config = archive.build_image_config(settings, blobs, original["architecture"], "upstream")
    return archive.Image(archive.add_blob(scratch, archive.encode_canonical_json(config)), blobs, ())


def _strip_layer(layer: archive.Blob, programs: list[str], directories: tuple[str, ...], scratch: Path) -> archive.Blob:
    """Return a layer without `directories`, and with only the programs that match a pattern in `programs`."""
    removed = set()
    with open_blob(layer) as stream, tarfile.open(fileobj=stream) as tar:
        for member in tar:
            path = PurePosixPath(member.name)
            is_program = path.parent.name in ("bin", "sbin")
            is_extra = is_program and not any(fnmatchcase(path.name, pattern) for pattern in programs)
            if is_extra or any(map(path.is_relative_to, directories)):
                removed.add(str(path))
    with open_blob(layer) as stream:
        layers.normalize_layer(stream, scratch / "layer", frozenset(removed))
    return archive.adopt_blob(scratch, scratch / "layer")


def _package_programs(download: Download, builder: ImageBuilder, scratch: Path) -> bytes:
    """Return the content of a released file: an archive, or one program."""
    programs = {name: builder.build_binary(name) for name in download.programs}
    if download.needs_glibc:
        programs = {name: _link_against_glibc(path, scratch) for name, path in programs.items()}
    if not download.url.endswith(ARCHIVE_SUFFIXES):
        return programs[download.programs[0]].read_bytes()
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz", compresslevel=1) as tar:
        for name, path in programs.items():
            tar.add(path, (download.prefix.format(architecture=builder.architecture) or "./") + name)
    return buffer.getvalue()


def _link_against_glibc(path: Path, scratch: Path) -> Path:
    shutil.copy(path, scratch / "program")
    command = ["gcc", "-x", "c", "-o", path.name, "-"]
    subprocess.run(command, input=DYNAMIC_LAUNCHER, text=True, cwd=scratch, check=True, timeout=300)
    return scratch / path.name
