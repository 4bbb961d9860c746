package main

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"time"
)

const (
	chainName = "FAIRLEAD-FENCE"
	// Policies match IPv4 addresses. So a pod must not spoof its source address, or use the IPv6 link-local address
	// that its interface gets automatically.
	removeAntiSpoofing = "add table inet fairlead-fence\ndelete table inet fairlead-fence\n"
	addAntiSpoofing    = removeAntiSpoofing + `table inet fairlead-fence {
	chain senders {
		type filter hook prerouting priority raw
		iifname "veth*" fib saddr . iif oif missing counter drop
		iifname "veth*" ip6 saddr fe80::/10 meta l4proto != ipv6-icmp counter drop
	}
}
`
)

// firewall maintains the rules that queue the first packet of each connection for a verdict. It uses the NFQUEUE
// target of iptables, which exists even in kernels without the `queue` statement of nftables.
type firewall struct {
	node
	written, listed string
}

// sync updates the rules if they differ from the desired ones. No packet is queued unless `enforce` is true.
func (f *firewall) sync(enforce bool, unselected []netip.Addr) error {
	desired := f.renderChains(enforce, unselected)
	listed, err := listRules()
	if err != nil || (desired == f.written && listed == f.listed) {
		return err
	}
	script := "*mangle\n" + desired
	for _, hook := range []string{"FORWARD", "INPUT"} {
		if jump := hook + " -j " + chainName + "\n"; !strings.Contains(listed, jump) {
			script += "-I " + jump
		}
	}
	if _, err := run(script+"COMMIT\n", "iptables-nft-restore", "--noflush"); err != nil {
		return fmt.Errorf("cannot enforce NetworkPolicies: the kernel rejected the rules (check the xt_NFQUEUE module): %w", err)
	}
	antiSpoofing := removeAntiSpoofing
	if enforce {
		antiSpoofing = addAntiSpoofing
	}
	if _, err := run(antiSpoofing, "nft", "--file", "-"); err != nil {
		return fmt.Errorf("cannot prevent IP spoofing: the kernel rejected the rules (check the nft_fib_inet module): %w", err)
	}
	f.written = desired
	f.listed, err = listRules()
	return err
}

func (f *firewall) renderChains(enforce bool, unselected []netip.Addr) string {
	var rules strings.Builder
	fmt.Fprintf(&rules, ":%[1]s -\n:%[1]s-FROM -\n:%[1]s-TO -\n", chainName)
	if enforce {
		fmt.Fprintf(&rules, "-A %s -m conntrack --ctstate ESTABLISHED,RELATED -j RETURN\n", chainName)
	}
	first := f.nodeCIDR.Addr()
	for _, side := range []struct{ chain, match string }{{chainName + "-FROM", "-s"}, {chainName + "-TO", "-d"}} {
		if enforce {
			fmt.Fprintf(&rules, "-A %s %s %s -j %s\n", chainName, side.match, f.nodeCIDR, side.chain)
			for _, address := range append([]netip.Addr{first, first.Next(), f.agentAddress}, unselected...) {
				fmt.Fprintf(&rules, "-A %s %s %s -j RETURN\n", side.chain, side.match, address)
			}
		}
		// Add this rule even if nothing jumps to it, so that a kernel without NFQUEUE fails before the first policy
		// exists.
		fmt.Fprintf(&rules, "-A %s -j NFQUEUE --queue-num %d\n", side.chain, queueNumber)
	}
	return rules.String()
}

func listRules() (string, error) { return run("", "iptables-nft", "--table", "mangle", "--list-rules") }

func run(input, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	command := exec.CommandContext(ctx, program, args...)
	command.Stdin = strings.NewReader(input)
	output, err := command.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, strings.Join(strings.Fields(string(output)), " "))
	}
	return string(output), nil
}
