"""Measures a minor upgrade under client load, on three control plane nodes and two workers that have the images."""

from __future__ import annotations

import time
from collections.abc import Callable

from benchmarks import upgrade_script
from benchmarks.support.measurement import Measurement, compare_timings
from fairlead_cli.lab import down
from fairlead_controller.plan import catalog
from fairlead_testing.lab.upgrade.load import LoadResults, RequestCounts
from fairlead_testing.lab.upgrade.upgrade_lab import NEW, OLD, UpgradeLab

NAME = "bench-minor"


def measure() -> list[Measurement]:
    """Upgrade one cluster three times: with a drain, without a drain, and by script. The script destroys the lab."""
    lab = UpgradeLab(NAME)
    down.remove_lab(lab.lab)
    try:
        lab.prepare()
        lab.run("images", "prefetch", "-f", str(lab.write_spec()))
        return _measure_upgrades(lab)
    finally:
        down.remove_lab(lab.lab)


def _measure_upgrades(lab: UpgradeLab) -> list[Measurement]:
    drained_seconds, drained = _time_upgrade(lab, drain=True)
    lab.return_to_old_version()
    started_at = time.time()
    seconds, undrained = _time_upgrade(lab, drain=False)
    replacements = upgrade_script.record_replacements(lab.nodes, started_at, catalog.get_minor_version(OLD).lstrip("v"))
    _check_recording(lab, replacements)
    lab.return_to_old_version()
    upgrade_script.prepare_servers(replacements)
    script_seconds, _ = _time_under_load(lab, lambda: upgrade_script.replay(replacements))
    name = f"Minor upgrade without drain, relative to a script with the same {len(replacements)} replacements"
    return [
        compare_timings(name, 1.3, [seconds], [script_seconds]),
        Measurement("Minor upgrade with drain", "s", 0, (drained_seconds,)),
        _count_failures("API requests that fail when retried once, in both upgrades", undrained.api, drained.api),
        _count_failures("Failed HTTP requests to a Deployment with a disruption budget, with drain", drained.pages),
    ]


def _time_upgrade(lab: UpgradeLab, drain: bool) -> tuple[float, LoadResults]:
    spec = lab.write_spec(upgrades={"drain": drain})
    timing = _time_under_load(lab, lambda: lab.run("apply", "-f", str(spec)))
    assert not lab.list_mismatches(NEW)
    return timing


def _time_under_load(lab: UpgradeLab, upgrade: Callable[[], object]) -> tuple[float, LoadResults]:
    with lab.run_load() as results:
        start = time.perf_counter()
        upgrade()
        seconds = time.perf_counter() - start
    print(f"   {seconds:.1f} s, API: {results.api}, HTTP: {results.pages}", flush=True)
    return seconds, results


def _check_recording(lab: UpgradeLab, replacements: list[upgrade_script.Replacement]) -> None:
    """Check that no early replacement is missing, because Docker keeps only its latest events."""
    apiservers = [replacement for replacement in replacements if replacement.task.component == catalog.APISERVER]
    assert len(apiservers) == 2 * len(lab.control_planes), [(item.node, item.task.component) for item in replacements]


def _count_failures(name: str, *runs: RequestCounts) -> Measurement:
    failed, retried = sum(len(run.failures) for run in runs), sum(run.retried for run in runs)
    remark = f"{failed + sum(run.succeeded for run in runs)} requests, {retried} retried"
    return Measurement(name, "", 0, (failed,), remark, must_be_zero=True)
