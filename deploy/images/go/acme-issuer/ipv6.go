package main

// This file finds AAAA records that an IPv4-only cluster cannot serve. An ACME server falls back to IPv4, so such a
// hostname gets its certificate, while visitors with IPv6 fail or reach another server.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// dns64Addresses are synthesized by a resolver, and are not in the hostname's zone.
var dns64Addresses = netip.MustParsePrefix("64:ff9b::/32")

// hasIPv6Address reports whether the issuer's pod has an IPv6 address, as every pod of a dual-stack cluster does.
// A flag is not suitable, because it would replace the pods of existing clusters, whose older issuer rejects it.
func hasIPv6Address() bool {
	addresses, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(addresses, func(address net.Addr) bool {
		network, ok := address.(*net.IPNet)
		return ok && network.IP.To4() == nil && network.IP.IsGlobalUnicast()
	})
}

// checkIPv6Records updates a hostname's warning. After a failed lookup, the previous result stays.
func (i *issuer) checkIPv6Records(ctx context.Context, item *entry) {
	if i.isDualStack || item.hasIPv6Proxy {
		item.ipv6Warning = ""
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	addresses, err := i.lookUp(ctx, "ip6", item.name+".")
	failed, isDNSError := errors.AsType[*net.DNSError](err)
	_, hasOnlyIPv4 := errors.AsType[*net.AddrError](err)
	if err != nil && !hasOnlyIPv4 && !(isDNSError && failed.IsNotFound) {
		return
	}
	addresses = slices.DeleteFunc(addresses, func(address netip.Addr) bool {
		return address.Unmap().Is4() || dns64Addresses.Contains(address)
	})
	item.ipv6Warning = ""
	if len(addresses) > 0 {
		first := slices.MinFunc(addresses, netip.Addr.Compare)
		item.ipv6Warning = fmt.Sprintf("%s has an AAAA record (%s), but this cluster serves only IPv4.", item.name, first)
	}
}

// addIPv6Warning returns the problem to report. An AAAA record can be the cause of a failed check or validation.
func addIPv6Warning(found problem, warning string) problem {
	switch {
	case warning == "":
	case found.Reason == "":
		return problem{Reason: noIPv6, Detail: warning}
	case found.Reason == unreachable || found.Reason == validationFailed:
		found.Detail += " " + warning
	}
	return found
}
