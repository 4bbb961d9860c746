"""Image uploads are compressed only on a slow connection."""

import asyncio
from itertools import count

import grpc
import pytest

from fairlead_cli.bundle.reader import open_bundle
from fairlead_cli.bundle.upload import import_images
from fairlead_cli.connection.client import Client, connect
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.images.upload import MIN_SAMPLE_BYTES
from fairlead_cli.local_state import contexts
from fairlead_testing.images import small_bundle


@pytest.mark.parametrize(("tick_seconds", "expected"), [(0, None), (1, grpc.Compression.Gzip)])
def test_third_large_blob_is_compressed_if_two_were_slow(beside, tmp_path, monkeypatch, tick_seconds, expected):
    image = small_bundle.build_image(tmp_path, "one", *({f"/{name}": bytes(MIN_SAMPLE_BYTES)} for name in "abc"))
    bundle = open_bundle(small_bundle.write_images([image], tmp_path / "b"))
    get_method, used = Client.upload_blob.func, []

    def upload_blob(client, compression):
        used.append(compression)
        return get_method(client)(compression=compression)

    async def upload():
        step = StepReporter("", ignore_progress, count(0, tick_seconds).__next__)
        async with connect(contexts.find("test")) as client:
            await import_images(client, bundle, bundle.document.images, step)

    monkeypatch.setattr(Client, "upload_blob", upload_blob)
    asyncio.run(upload())
    assert used == [None, None, None, expected]
    assert list(beside.server.images.all()) == ["example.com/one:1"]
