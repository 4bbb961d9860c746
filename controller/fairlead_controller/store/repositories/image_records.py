"""Stores the list of the fleet's images with their manifests, against which recovered images are verified."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pydantic import TypeAdapter
from sqlmodel import col, delete, func, select

from fairlead_controller.model.fleet_image import PlatformImages, TaggedImages
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import DeletedImageTagRow, ImageRecordRow
from fairlead_wire.protocol.task import compute_digest

_IMAGES: TypeAdapter[PlatformImages] = TypeAdapter(PlatformImages)


class SqlImageRecords(Repository):
    """Stores the list of the images in the fleet's registry."""

    def all(self) -> TaggedImages:
        return {row.reference: _IMAGES.validate_json(row.record_json) for row in self._read_rows(ImageRecordRow)}

    def put(self, reference: str, images: PlatformImages) -> None:
        self._put_row(ImageRecordRow(reference=reference, record_json=_IMAGES.dump_json(images).decode()))

    def remove(self, reference: str) -> None:
        self._session.exec(delete(ImageRecordRow).where(col(ImageRecordRow.reference) == reference))

    def list_deleted(self) -> Mapping[str, float]:
        """Return the Unix time at which each deletion of a tag was stored, by reference and oldest first."""
        return {row.id: row.deleted_at for row in self._read_rows(DeletedImageTagRow, ("position",))}

    def put_deleted(self, references: Sequence[str], at: float) -> None:
        """Replace the list of deleted tags. Existing entries keep their time and order."""
        positions = {row.id: row.position for row in self._read_rows(DeletedImageTagRow)}
        self._delete_by_id(DeletedImageTagRow, positions.keys() - set(references))
        added = (reference for reference in references if reference not in positions)
        numbered = enumerate(added, max(positions.values(), default=0) + 1)
        rows = ({"id": reference, "position": position, "deleted_at": at} for position, reference in numbered)
        self._upsert_rows(DeletedImageTagRow, rows, ("position", "deleted_at"))

    def read_digest(self) -> str:
        """Return a digest that changes with any record, or "" if there is no record."""
        records = "".join(row.record_json for row in self._read_rows(ImageRecordRow, ("reference",)))
        if last_deletion := self._session.exec(select(func.max(DeletedImageTagRow.position))).one():
            records += str(last_deletion)
        return compute_digest(records.encode()) if records else ""
