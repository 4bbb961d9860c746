"""Stores the list of the fleet's images with their manifests, against which recovered images are verified."""

from __future__ import annotations

from pydantic import TypeAdapter
from sqlmodel import col, delete

from fairlead_controller.model.fleet_image import PlatformImages, TaggedImages
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import ImageRecordRow
from fairlead_wire.protocol.task import compute_digest

_IMAGES: TypeAdapter[PlatformImages] = TypeAdapter(PlatformImages)


class SqlImageRecords(Repository):
    """The SQL implementation of `port.ImageRecordRepository`."""

    def all(self) -> TaggedImages:
        return {row.reference: _IMAGES.validate_json(row.record_json) for row in self._read_rows(ImageRecordRow)}

    def put(self, reference: str, images: PlatformImages) -> None:
        self._put_row(ImageRecordRow(reference=reference, record_json=_IMAGES.dump_json(images).decode()))

    def remove(self, reference: str) -> None:
        self._session.exec(delete(ImageRecordRow).where(col(ImageRecordRow.reference) == reference))

    def read_digest(self) -> str:
        records = "".join(row.record_json for row in self._read_rows(ImageRecordRow, ("reference",)))
        return compute_digest(records.encode()) if records else ""
