"""Hooks of Helm and Argo CD in rendered manifests. Only those that an installation would run are applied."""

from __future__ import annotations

from typing import Any

from fairlead_wire.kubernetes.object_fields import get_annotations

HELM_HOOK, ARGO_HOOK = "helm.sh/hook", "argocd.argoproj.io/hook"
LOCAL_CONFIG = "config.kubernetes.io/local-config"
_INSTALL_EVENTS = {
    HELM_HOOK: {"pre-install", "post-install", "crd-install"},
    ARGO_HOOK: {"presync", "sync", "postsync"},
}
_UPGRADE_EVENTS = {"pre-upgrade", "post-upgrade"}


def find_skip_reason(document: Any) -> str:
    """Return a note on why the object is not applied, or an empty string. An unknown event skips the object."""
    annotations = get_annotations(document)
    for key, install_events in _INSTALL_EVENTS.items():
        if key in annotations and not _list_events(document, key) & install_events:
            return (
                "These objects are skipped because they are Helm or Argo CD hooks that do not run at installation "
                f"(to apply one, remove its {key} annotation)"
            )
    if str(annotations.get(LOCAL_CONFIG, "false")).lower() != "false":
        return f"These objects are skipped because they are annotated with {LOCAL_CONFIG}"
    return ""


def is_hook(document: Any) -> bool:
    """Return whether an object is annotated as a Helm or Argo CD hook."""
    return any(key in get_annotations(document) for key in _INSTALL_EVENTS)


def is_install_only(document: Any) -> bool:
    """Return whether Helm would never run this hook again after the installation."""
    return HELM_HOOK in get_annotations(document) and not _list_events(document, HELM_HOOK) & _UPGRADE_EVENTS


def _list_events(document: Any, key: str) -> set[str]:
    """Return the lowercase hook events in an annotation, such as "pre-install"."""
    return {event.strip().lower() for event in str(get_annotations(document)[key]).split(",")}
