"""Lists the issued static kubeconfigs with their current state."""

from __future__ import annotations

from fairlead.api.v1 import kubeconfigs_pb2
from fairlead_controller.api.resource_names import CLUSTERS, format_resource_name
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.pki.key_rings import read_rings
from fairlead_controller.store.port import Repositories


def list_kubeconfig_messages(
    repositories: Repositories, now: float, cluster: str = "", user: str = ""
) -> list[kubeconfigs_pb2.IssuedKubeconfig]:
    """Return the unexpired static kubeconfigs, newest first. `user` selects those issued for or by that user."""
    unexpired = repositories.kubeconfigs.list_unexpired(now, cluster)
    records = [record for record in unexpired if not user or record.is_known_to(user)]
    cas = {name: read_rings(repositories, name).get(KeyName.CLUSTER) for name in {record.cluster for record in records}}
    revoked = [stored for stored in repositories.users.all() if stored.epoch]
    return [
        kubeconfigs_pb2.IssuedKubeconfig(
            serial=record.serial,
            cluster=format_resource_name(CLUSTERS, record.cluster),
            user=record.user,
            subject=record.subject,
            groups=record.groups,
            issuer=record.issuer,
            create_time=to_timestamp(record.issued_at),
            expire_time=to_timestamp(record.expires_at),
            requester=record.requester,
            state=record.get_state(cas[record.cluster], now),
            user_revoked=any(map(record.predates_revocation, revoked)),
            fingerprint=record.fingerprint,
        )
        for record in records
    ]
