"""Tracks a page's HTML fragments by element ID, with the version in which each last changed.

A browser reports its version and receives the newer fragments. No update is lost between loading a page and opening its
stream, a slow browser skips outdated versions, and all viewers share one rendering.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass

from markupsafe import Markup

from fairlead_controller.api.views.shared_cache import SharedCache
from fairlead_controller.concurrency.feed import ChangeFeed


@dataclass(frozen=True)
class ContainerFragment:
    """An HTML fragment that contains other fragments.

    It is resent whole only if the IDs or order of its children change.
    """

    html: Markup
    children: Mapping[str, Markup]


Fragments = Mapping[str, Markup | ContainerFragment]


class LiveFragments:
    """Renders a page's HTML fragments and streams the changed ones to browsers.

    A version includes a random instance ID, because a page can stay open across a restart of the controller.
    """

    def __init__(self, feed: ChangeFeed, render: Callable[[], Awaitable[Fragments]], topic: str = "events") -> None:
        self._render = render
        self._instance_id = secrets.token_hex(4)
        self._counter = 0
        self._fragments: Fragments = {}
        self._last_changes: dict[str, tuple[object, int]] = {}
        self._updates: dict[int, str] = {}
        self.cache = SharedCache(feed, self._refresh, topic)

    @property
    def version(self) -> str:
        """The version of the dashboard page's current content, in the form "INSTANCE-COUNTER"."""
        return f"{self._instance_id}-{self._counter}"

    @property
    def html_by_id(self) -> dict[str, Markup]:
        """The HTML of the top-level parts of a dashboard page, by element ID."""
        return {
            name: fragment.html if isinstance(fragment, ContainerFragment) else fragment
            for name, fragment in self._fragments.items()
        }

    async def watch(self, version: str) -> AsyncIterator[tuple[str, str]]:
        """Yield each version of a dashboard page after `version`, with the HTML of the parts that changed."""
        instance_id, _, number = version.partition("-")
        client_counter = int(number[:12]) if instance_id == self._instance_id and number.isdecimal() else 0
        async for _ in self.cache.watch():
            if client_counter != self._counter:
                html = self._collect_updates(client_counter)
                client_counter = self._counter
                yield self.version, html

    async def _refresh(self) -> None:
        """Render the parts of a dashboard page again, and advance the page's version if any of them changed."""
        self._fragments = await self._render()
        contents: dict[str, object] = {}
        for name, fragment in self._fragments.items():
            contents |= (
                {name: [*fragment.children], **fragment.children}
                if isinstance(fragment, ContainerFragment)
                else {name: fragment}
            )
        if changed := [
            name for name, content in contents.items() if self._last_changes.get(name, (None,))[0] != content
        ]:
            self._counter += 1
            last_changes = self._last_changes | {name: (contents[name], self._counter) for name in changed}
            self._last_changes = {name: last_changes[name] for name in contents}
            self._updates = {}

    def _collect_updates(self, number: int) -> str:
        """Return the HTML of the parts of a dashboard page that changed after version `number`."""
        if number not in self._updates:
            updates = []
            for name, html in self.html_by_id.items():
                if self._last_changes[name][1] > number:
                    updates.append(html)
                elif isinstance(container := self._fragments[name], ContainerFragment):
                    updates += [
                        inner for name, inner in container.children.items() if self._last_changes[name][1] > number
                    ]
            self._updates[number] = "".join(updates)
        return self._updates[number]
