"""All steps of the soak test. Each module ends with its `STEPS`."""

from fairlead_testing.soak.steps import faults, maintenance, restores, rotations, servers, upgrades

STEPS = [step for module in (upgrades, maintenance, rotations, restores, servers, faults) for step in module.STEPS]
