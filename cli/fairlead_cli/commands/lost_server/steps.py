"""Performs the accepted changes in order."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, replace
from functools import partial
from typing import Any

import typer

from fairlead.api.v1 import clusters_pb2, dns_pb2, nodes_pb2
from fairlead.client.source import build_source
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.progress import run_with_display
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.commands.access.kubeconfig import kubeconfig
from fairlead_cli.commands.lost_server import sites
from fairlead_cli.commands.lost_server.observations import Observer
from fairlead_cli.commands.lost_server.options import SPEC_FILE, RestoreOptions
from fairlead_cli.commands.lost_server.preview import Preview
from fairlead_cli.commands.volume_changes import restore_missing_volumes
from fairlead_cli.framework.operation import EXIT_INTERRUPTED
from fairlead_cli.framework.output import exit_with_preview, print_result
from fairlead_cli.framework.prompts import can_prompt
from fairlead_cli.install.installation import INCOMPLETE
from fairlead_cli.install.nodes import JoinOptions, plan_node_add
from fairlead_cli.install.plans import Plan
from fairlead_cli.install.refill import wait_for_refill
from fairlead_cli.install.takeover.steps import TakeoverPlanner
from fairlead_cli.kubeconfigs.emergency_kubeconfig import refresh_all
from fairlead_cli.local_state.image_origin import build_image_origin, store_image_origin
from fairlead_cli.recovery import loss
from fairlead_cli.recovery.site_return import RestoreOutcome
from fairlead_cli.render.console import print_err
from fairlead_cli.render.rich_console import EscapingConsole
from fairlead_cli.render.rollouts.revisions import list_data_losses
from fairlead_cli.update.spec_file import write_control_plane_node
from fairlead_wire.errors import FairleadError, Invalid, Refused
from fairlead_wire.kubernetes.object_fields import get_list
from fairlead_wire.kubernetes.spec_text import write_setting
from fairlead_wire.reasons import Reason


class ServerRestore:
    """One run of the command."""

    def __init__(self, options: RestoreOptions, connections: ExitStack) -> None:
        self.options = options
        self.observer = Observer(options, connections)
        self.preview = Preview(self.observer)
        self.plan = self.preview.plan
        self.run = self.observer.run
        self._access = self.observer.access
        self._outcome = RestoreOutcome()
        self._restored_claims: set[str] = set()

    def execute(self, is_outage: bool) -> None:
        """Preview the missing steps, prompt once, and perform them. Exits with `INCOMPLETE` if a problem remains."""
        takeover = self.preview.plan_without_controller() if is_outage else self.preview.plan_with_controller()
        if self.options.dry_run:
            exit_with_preview(self.run.output, self.preview.build_document(), self.plan.format_changes())
        is_unattended = self.options.yes or not can_prompt()
        if self.preview.may_be_running and is_unattended and not self.options.assume_stopped:
            raise Refused(
                f"Cannot check whether {self.options.lost} still runs. Nothing was changed.",
                "Make sure that the server is powered off, and add --assume-stopped.",
                reason=Reason.NODE_CONNECTED,
            )
        if self.plan.changes:
            self.preview.confirm(self.plan.format_changes())
        with self._explain_resumption():
            if takeover:
                self._take_over(takeover)
            if node := self.observer.find_lost_node():
                self._forget(node)
            problem = self._restore_projects()
            self._update_kubeconfig()
            if self.preview.new_node:
                self._replace_server()
                self._update_kubeconfig()
                if problem:  # the new server may have the space that was missing
                    problem = self._restore_projects()
            self._update_dns()
            problems = [problem, *self._check_sites()]
        self._finish("\n".join(filter(None, problems)))

    @contextmanager
    def _explain_resumption(self) -> Iterator[None]:
        command = self._access.retry_command
        try:
            yield
        except KeyboardInterrupt:
            print_err(f"\nInterrupted. Run `{command}` to resume.")
            raise typer.Exit(EXIT_INTERRUPTED) from None
        except FairleadError as error:
            if command not in error.next_step:
                error.next_step = f"{error.next_step} Then run `{command}` to resume.".lstrip()
            raise

    def _take_over(self, takeover: TakeoverPlanner) -> None:
        self._run_steps(takeover.plan)
        options = self.options
        origin = build_image_origin(takeover.server.host.target, options.ssh_config, options.password_file, None, None)
        store_image_origin(takeover.access.context, origin)
        self.plan.result["controller"] = takeover.plan.result["controller"]
        print_err("\n".join(f"\n{note}" for note in takeover.plan.notes))
        if takeover.plan.exit_code:
            self.plan.exit_code = takeover.plan.exit_code
            self.plan.notes.append(
                f"The takeover is incomplete, so {options.lost} was not removed and no volume was restored. Fix the "
                f"problems above, and run `{self._access.retry_command}`."
            )
            print_result(self.run.output, self.preview.build_document(), lambda: f"\n{self.plan.notes[-1]}")
            raise typer.Exit(self.plan.exit_code)
        self.observer.load_context()

    def _forget(self, node: nodes_pb2.Node) -> None:
        copies = self.observer.list_copies()
        unprotected = sorted(claim for claim, created in copies.items() if created == loss.NO_COPY)
        if unprotected and self.options.yes and not self.options.allow_no_copy:
            raise Refused(
                f"Node {self.options.lost} was not removed, because these volumes have no copy or backup: "
                f"{', '.join(unprotected)}.",
                "Start the server again if you can. To continue without these volumes, add --allow-no-copy.",
                reason=Reason.NODE_NEEDED,
            )
        self.preview.confirm_if_worse(copies)
        request = nodes_pb2.ForgetNodeRequest(name=node.name, id=node.id, is_stopped=not self.preview.may_be_running)

        def try_to_forget(report: ReportStatus) -> Any:
            try:
                return self._access.call(lambda client: client.nodes.ForgetNode, request)
            except Refused as error:
                if error.reason != Reason.NODE_CONNECTED:
                    raise
                self.observer.find_lost_node()  # raises if the node has returned
                report(error.message)  # unless the node is known to be stopped, its agent gets a minute to connect
                return None

        self._wait(f"{self.options.lost} is removed", try_to_forget)

    def _restore_projects(self) -> str:
        """Restore the missing volumes, and let their projects start. Return what has failed, or ""."""
        problems = [self._restore_volumes()]
        operations = get_list(self.plan.result, "volumes", "operations")
        self._restored_claims.update(item["claim"] for item in operations if not item.get("error"))
        self._outcome = self.observer.read_outcome(self._restored_claims)
        if unnamed := sorted(claim for claim in self._outcome.missing_claims if claim not in problems[0]):
            lost = self.options.lost
            problems.append(f"These volumes were not restored, and are only on {lost}: {', '.join(unnamed)}.")
        if self._outcome.restored_namespaces:
            with sites.connect_to_cluster(self.run, self._access) as session:
                sites.restart_delayed_pods(session, self._outcome)
                problems += sites.fit_restored_projects(session, self._outcome)
        return "\n".join(filter(None, problems))

    def _restore_volumes(self, may_repeat: bool = True) -> str:
        """Restore the missing volumes, and return why some remain missing, or ""."""
        preview = self.observer.preview_volumes()
        if not preview.operations and not preview.skipped:
            return ""
        request = self.observer.build_volume_request()
        if request.ignore_unreachable:  # Another outage could otherwise select older copies than the accepted ones.
            request.preview_token = preview.token
        planned = loss.read_planned_copies(preview, time.time())
        self.preview.confirm_if_worse({claim: created for claim, created in planned.items() if created != loss.NO_COPY})
        # A second prompt would keep the sites down, and the progress hides these warnings. The summary repeats them.
        warnings = (f"Warning: {warning}" for warning in preview.warnings)
        self.plan.notes[:] = dict.fromkeys((*self.plan.notes, *warnings))
        try:
            change = restore_missing_volumes(
                self.run, self._access.cluster, self.plan.result, request, self._access.retry_command
            )
        except FairleadError as error:
            if may_repeat and any(item.phase == "roll-back" for item in preview.operations):
                return self._restore_volumes(False)  # the failure is that of an earlier run
            return "\n  ".join((error.message, *map(str, error.problems), error.next_step))
        return "\n".join(item.message for item in change.skipped)

    def _replace_server(self) -> None:
        access = self._access
        config = self.observer.read_config()
        refill = Plan()
        refill.add("Fleet registry", partial(wait_for_refill, access))
        self._run_steps(refill)
        plan = Plan()
        if self.preview.server:
            print_err(f"\nThe remaining step adds {self.preview.new_node} to the cluster.")
            is_vacant = sum(map(self.observer.is_control_plane, self.observer.list_nodes())) < config.control_plane.size
            selector = config.control_plane if is_vacant else config.workers
            plan = plan_node_add([self.preview.server], access, JoinOptions(selector.match if selector else {}))
            print_err(f"\n{plan.format_changes()}\n")
        # No node is placed while the spec lists the lost node, so the wait for the new node follows the spec's change.
        node_steps = plan.steps[-1:]
        del plan.steps[-1:]
        names = config.control_plane.nodes
        if self.options.lost in names and self.preview.new_node not in names:
            plan.add("Spec", lambda _: self._rename_in_spec(names), *plan.titles)
        plan.steps += [replace(step, after=tuple(plan.titles)) for step in node_steps]
        self._run_steps(plan)
        members = self.observer.list_nodes(access.cluster).values()
        if all(node.state == nodes_pb2.NODE_STATE_REACHABLE for node in members):
            ready = clusters_pb2.CLUSTER_STATE_READY
            self._wait(f"cluster {access.cluster} is ready", lambda _: self.observer.read_cluster().state == ready)

    def _rename_in_spec(self, old_names: Sequence[str]) -> str:
        """Change `controlPlane.nodes` in the stored spec and in the user's file."""
        lost = self.options.lost
        names = [self.preview.new_node if name == lost else name for name in old_names]
        write_control_plane_node(SPEC_FILE, self._access.cluster, lost, self.preview.new_node, names)
        text = write_setting(self.observer.read_cluster().spec_yaml, ("controlPlane", "nodes"), names)
        skipped = self._access.target.skipped_checks
        advice = (
            f"In the spec's directory, list {self.preview.new_node} instead of {lost} in `controlPlane.nodes`, run "
            "`fairlead apply`, and repeat this command"
        )
        try:  # The API does not return the stored files, so the plan must show that the local files equal them.
            source = build_source(text, SPEC_FILE)
            request = clusters_pb2.PlanClusterRequest(source=source, skip_checks=skipped)
            plan = self._access.call(lambda client: client.clusters.PlanCluster, request)
        except Invalid as error:
            raise Invalid(error.message, f"{advice}.", error.problems) from None
        paths = {change.path.removesuffix("[]") for change in plan.spec_changes}
        if paths != {"spec.controlPlane.nodes"} or plan.releases or list_data_losses(plan):
            raise StepError("the spec has other pending changes, such as edited files or new defaults", advice)
        apply = clusters_pb2.ApplyClusterRequest(source=source, skip_checks=skipped)
        return f"revision {self._access.call(lambda client: client.clusters.ApplyCluster, apply).revision}"

    def _update_kubeconfig(self) -> None:
        if self.observer.is_kubeconfig_outdated():
            kubeconfig(self.run.context, self._access.cluster, merge=True)
        self._access.run(refresh_all)

    def _update_dns(self) -> None:
        request = dns_pb2.GetDnsFailoverRequest(name=f"clusters/{self._access.cluster}")

        def read() -> Any:
            return self._access.call(lambda client: client.dns.GetDnsFailover, request).failover

        def has_followed(_: object = None) -> bool:
            return loss.has_dns_followed(read(), self.options.lost, self.observer.addresses, self.preview.new_node)

        if read().provider:
            if not has_followed():
                self._wait("DNS failover has updated the records", has_followed, "dns show")
        elif self.plan.changes:
            sites = self.observer.read_cluster().applications.sites
            hostnames = [site.hostname for site in sites if site.hostname != "*"]
            nodes = self.observer.list_nodes(self._access.cluster).values()
            addresses = [next(iter(node.external_addresses), node.address) for node in nodes]
            self.plan.result["dns_records"] = {"names": hostnames, "addresses": addresses}
            self.plan.notes.append(
                f"Change the DNS records of {', '.join(hostnames) or 'your sites'}: remove the address of "
                f"{self.options.lost}. The cluster's nodes have the addresses {', '.join(addresses)}."
            )

    def _check_sites(self) -> list[str]:
        """Wait for the pods, request each site, and return what does not work."""
        unready: list[str] = []

        def wait(report: ReportStatus) -> str:
            unready.extend(sites.wait_for_workloads(session, self._outcome, report))
            return f"{len(unready)} not ready" if unready else "done"

        with sites.connect_to_cluster(self.run, self._access) as session:
            plan = Plan()
            plan.add("Wait until the pods are ready", wait)
            self._run_steps(plan)
            states = sites.check_sites(session, self._outcome)
        self.plan.result["sites"] = [asdict(state) for state in states]
        if served := [state.message for state in states if state.works is not False]:
            print_err("\n".join(served))
        if problems := [*unready, *(state.message for state in states if state.works is False)]:
            problems.append(f"Run `{self.run.program} why` for the causes, and then `{self._access.retry_command}`.")
        return problems

    def _finish(self, problem: str) -> None:
        lost = self.options.lost
        notes = self.plan.notes
        if problem:
            notes.append(problem)
            self.plan.exit_code = INCOMPLETE
        if problem or self.plan.changes:
            notes.append(
                f"The disk of {lost} keeps its volumes, including the writes that no copy has. If the server starts "
                "again, see docs/reference/disaster-recovery.md#recover-newer-data-from-a-returning-server."
            )
        if self.plan.changes and not self.options.successor:
            notes.append(f"To add a new server, run `{self.run.program} restore --lost {lost} --with [USER@]HOST`.")
        text = "\n".join(f"\n{note}" for note in notes) or f"Nothing remains to be restored after the loss of {lost}."
        print_result(self.run.output, self.preview.build_document(), lambda: text)
        raise typer.Exit(self.plan.exit_code)

    def _run_steps(self, plan: Plan) -> None:
        run_with_display(EscapingConsole(stderr=True), plan.steps, self._access.retry_command)

    def _wait(self, goal: str, check: Callable[[ReportStatus], object], command: str = "why") -> None:
        def wait(report: ReportStatus) -> str:
            report("waiting")
            advice = f"Run `{self.run.program} {command}` for the cause, and then `{self._access.retry_command}`"
            timeout = 2 * STALL_TIMEOUT_SECONDS
            wait_until(partial(check, report), description=goal, timeout=timeout, advice=lambda: advice, period=1)
            return "done"

        plan = Plan()
        plan.add(f"Wait until {goal}", wait)
        self._run_steps(plan)
