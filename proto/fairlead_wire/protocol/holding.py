"""The settings with which the ingress keeps a site's visitors waiting while the site has no pod."""

from __future__ import annotations

HOLD = "hold"
"""The name of Traefik's middleware and of its transport."""
HOLD_SECONDS = 60
CAPABILITY_ANNOTATION = "fairlead.dev/holds-requests"
"""Marks the IngressClass of an ingress that has the middleware and the transport."""
SERVICE_ANNOTATIONS = {
    # A waiting request never learns of new endpoints, so it must connect to the Service's own address.
    "traefik.ingress.kubernetes.io/service.nativelb": "true",
    "traefik.ingress.kubernetes.io/service.middlewares": f"{HOLD}@file",
    "traefik.ingress.kubernetes.io/service.serverstransport": f"{HOLD}@file",
}
"""With these annotations, a request waits until the Service accepts a connection, for up to `HOLD_SECONDS`."""
