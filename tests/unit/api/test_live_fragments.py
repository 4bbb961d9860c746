"""All dashboard viewers share one rendering, and each receives only the fragments that it is missing."""

from __future__ import annotations

import asyncio

from markupsafe import Markup

from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.web.live_fragments import ContainerFragment, LiveFragments
from fairlead_testing.virtual_time import run_virtual


def test_viewers_share_renderings_and_miss_nothing():
    async def main():
        feed, tiles, renderings = ChangeFeed(), {"a": "a1", "b": "b1"}, []

        async def render():
            renderings.append(current_tiles := dict(tiles))
            await asyncio.sleep(0.05)
            return {"map": ContainerFragment(Markup(f"[{' '.join(current_tiles.values())}]"), current_tiles)}

        async def publish_and_collect(viewers, **changes):
            tiles.update(changes)
            feed.publish("events")
            return {html for _, html in await asyncio.gather(*map(anext, viewers))}

        fragments = LiveFragments(feed, render)
        await fragments.cache.get()
        slow, *fast = (fragments.watch(fragments.version) for _ in range(51))
        assert await publish_and_collect(fast, a="a2") == {"a2"}
        assert await publish_and_collect(fast, a="a3", b="b2") == {"a3b2"}
        assert (await anext(slow))[1] == "a3b2"
        assert (await anext(fragments.watch("another-3")))[1] == "[a3 b2]"
        assert await publish_and_collect(fast, c="c1") == {"[a3 b2 c1]"}
        await asyncio.sleep(3600)  # No viewer requests an update during this time.
        assert len(renderings) == 4

    run_virtual(main())
