"""Decides whether a pod or Service CIDR overlaps a network that is in use, and finds CIDRs that do not."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import cache, partial
from ipaddress import IPv4Network, IPv6Network
from itertools import product

from fairlead_controller.model.preflight import Severity
from fairlead_controller.model.spec_sections.network import Cidr, Network
from fairlead_controller.plan.addresses import UNIQUE_LOCAL, is_subnet, widen_cidr

SHARED_ADDRESS_SPACE = IPv4Network("100.64.0.0/10")
_PREFERRED_POOLS = tuple(map(IPv4Network, ("10.240.0.0/14", "10.0.0.0/8", "172.16.0.0/16")))
"""The first pool is next to the default pod CIDR, where hosting providers rarely put their private networks."""
_DOCKER_POOLS = tuple(map(IPv4Network, ("172.24.0.0/13", "172.20.0.0/14", "192.168.128.0/17")))
"""The last resort. Docker creates networks in 172.17.0.0 to 172.31.255.255 and 192.168.0.0/16, in ascending order."""
_POOL_CHOICES = (
    _PREFERRED_POOLS,
    (*_PREFERRED_POOLS, SHARED_ADDRESS_SPACE),
    (*_PREFERRED_POOLS, SHARED_ADDRESS_SPACE, *_DOCKER_POOLS),
)
_LARGEST_PRIVATE_PREFIX = {4: 8, 6: UNIQUE_LOCAL.prefixlen}
_SERVICE_PREFIX = 16
_SMALLEST_BLOCK_PREFIX = 18
_MAX_HALVINGS = 2
_MIN_NODE_BITS = 6
"""A pod CIDR is halved only while it is large enough for 64 nodes."""

_Cidrs = dict[tuple[str, int], Cidr]


class _NetworkIndex:
    """Finds the networks that overlap a CIDR. A server with a VPN or BGP can have thousands of routes."""

    def __init__(self, networks: Collection[Cidr]) -> None:
        self._by_key = {(item.version, int(item.network_address), item.prefixlen): item for item in networks}
        self._keys = sorted(self._by_key)

    def list_overlapping(self, cidr: Cidr) -> Iterator[Cidr]:
        """Yield the networks that start within a CIDR, and those that contain it."""
        start = int(cidr.network_address)
        first, end = (
            bisect_left(self._keys, (cidr.version, bound, 0)) for bound in (start, start + cidr.num_addresses)
        )
        yield from (self._by_key[self._keys[position]] for position in range(first, end))
        for prefix in range(cidr.prefixlen):
            host_bits = cidr.max_prefixlen - prefix
            if (key := (cidr.version, start >> host_bits << host_bits, prefix)) in self._by_key:
                yield self._by_key[key]


def list_cidrs(network: Network) -> _Cidrs:
    """Return the pod and Service CIDRs by the name of their field and their IP version."""
    fields = {"pods": network.pod_cidrs, "services": network.service_cidrs}
    return {(name, cidr.version): cidr for name, cidrs in fields.items() for cidr in cidrs}


def find_overlap(cidr: Cidr, used: Cidr) -> Severity | None:
    """Return how a CIDR conflicts with a network that is in use, or None.

    A CIDR inside a larger network works, but hides that part of the network.
    """
    if not used.overlaps(cidr) or _is_split_default_route(used):
        return None
    return Severity.WARNING if cidr != used and is_subnet(cidr, used) else Severity.ERROR


def _is_split_default_route(network: Cidr) -> bool:
    """Return whether a network is larger than any private network, like a VPN's 0.0.0.0/1."""
    return network.prefixlen < _LARGEST_PRIVATE_PREFIX[network.version]


def choose_free_cidrs(network: Network, used: Collection[Cidr], has_servers: Callable[[IPv4Network], bool]) -> _Cidrs:
    """Return the result of `list_cidrs`, with a replacement for each CIDR that conflicts, if one exists.

    If no CIDRs are free, the result has CIDRs that cause only warnings. If none of those exist either, it is unchanged.
    """

    index = _NetworkIndex(used)

    @cache
    def is_usable(tolerated: Severity | None, cidr: Cidr) -> bool:
        if any(find_overlap(cidr, other) not in (None, tolerated) for other in index.list_overlapping(cidr)):
            return False
        return not (isinstance(cidr, IPv4Network) and has_servers(cidr))

    cidrs = list_cidrs(network)
    for version in {version for _, version in cidrs}:
        current = {key: cidr for key, cidr in cidrs.items() if key[1] == version}
        for tolerated in (None, Severity.WARNING):
            # Skipping the pools that are in use as a whole saves hundreds of comparisons on each node.
            covered = [other for other in used if tolerated is None and not _is_split_default_route(other)]
            attempts = _list_ipv4_attempts(network, covered) if version == 4 else [_list_ipv6_candidates(current)]
            results = (_replace_unusable(current, attempt, partial(is_usable, tolerated)) for attempt in attempts)
            if chosen := next(filter(None, results), None):
                cidrs |= chosen
                break
    return cidrs


def _replace_unusable(
    current: _Cidrs, candidates: Mapping[str, Sequence[Cidr]], is_usable: Callable[[Cidr], bool]
) -> _Cidrs | None:
    """Return usable CIDRs for both fields, or None. A user can adopt either replacement without the other."""
    chosen = dict(current)
    for key, cidr in current.items():
        if is_usable(cidr):
            continue
        others = [value for cidrs in (current, chosen) for other, value in cidrs.items() if other != key]
        separate = (item for item in candidates[key[0]] if not any(map(item.overlaps, others)))
        replacement = next(filter(is_usable, separate), None)
        if replacement is None:
            return None
        chosen[key] = replacement
    return chosen


def _list_ipv4_attempts(network: Network, covered: Collection[Cidr]) -> Iterator[dict[str, Sequence[Cidr]]]:
    """Yield the candidates for both fields, the best first. Smaller CIDRs are better than less suitable pools."""
    pod_prefix = network.ipv4_pods.prefixlen
    longest_pod_prefix = max(pod_prefix, network.node_prefix - _MIN_NODE_BITS)
    service_prefix = network.ipv4_services.prefixlen
    for pools, halvings in product(_POOL_CHOICES, range(_MAX_HALVINGS + 1)):
        prefixes = {
            "pods": min(pod_prefix + halvings, longest_pod_prefix),
            "services": max(service_prefix, _SERVICE_PREFIX + halvings),
        }
        open_pools = [pool for pool in pools if not any(is_subnet(pool, other) for other in covered)]
        yield {
            name: [cidr for pool in open_pools for cidr in _split_pool(pool, prefix)]
            for name, prefix in prefixes.items()
        }


@cache
def _split_pool(pool: IPv4Network, prefix: int) -> Sequence[IPv4Network]:
    """Return a pool's candidates, first those that can be doubled later. Other networks usually use low addresses."""
    if prefix < pool.prefixlen:
        return ()
    blocks = pool.subnets(new_prefix=min(prefix, _SMALLEST_BLOCK_PREFIX))
    descending = sorted((IPv4Network((block.network_address, prefix)) for block in blocks), reverse=True)
    return sorted(descending, key=lambda cidr: widen_cidr(cidr) is None)


def _list_ipv6_candidates(current: _Cidrs) -> dict[str, Sequence[Cidr]]:
    return {
        name: [IPv6Network((f"fd{number:02x}:10::", cidr.prefixlen), strict=False) for number in range(1, 256)]
        for (name, _), cidr in current.items()
    }
