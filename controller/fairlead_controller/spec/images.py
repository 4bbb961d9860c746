"""Lists the images for the text of a spec. `fairlead install` runs this code locally."""

from __future__ import annotations

from fairlead_controller.model.addons import DEFAULT_ADDONS, read_addon_switches
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.spec_images import list_image_names
from fairlead_controller.spec.sections import read_sections

_RELEVANT_KEYS = ("kubernetes", "runtime", "pools", "network", "controlPlane", "addons", "charts")


def list_spec_images(spec_yaml: str) -> frozenset[str]:
    """Return the catalog names of the images that a spec needs, or of all images if the spec is invalid."""
    spec = read_sections(spec_yaml, _RELEVANT_KEYS)
    if spec is None:
        return frozenset(catalog.get_kubernetes_release(catalog.DEFAULT_VERSION).images)
    switches = dict.fromkeys(DEFAULT_ADDONS, True) | read_addon_switches(spec)
    return list_image_names(spec, {name for name, is_enabled in switches.items() if is_enabled})
