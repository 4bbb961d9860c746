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
	fence = "FAIRLEAD-FENCE"
	// Policies go by addresses of IPv4: a pod may use none but its own, and its link has one of IPv6 by itself.
	noGuard = "add table inet fairlead-fence\ndelete table inet fairlead-fence\n"
	guard   = noGuard + `table inet fairlead-fence {
	chain senders {
		type filter hook prerouting priority raw
		iifname "veth*" fib saddr . iif oif missing counter drop
		iifname "veth*" ip6 saddr fe80::/10 meta l4proto != ipv6-icmp counter drop
	}
}
`
)

// packetFilter keeps the rules by which first packets come to be judged. They are iptables' NFQUEUE, which kernels
// have also where they lack the `queue` of nftables.
type packetFilter struct {
	node
	written, listed string
}

// keep makes the rules as they should be. While no fence `stands`, no packet is handed over.
func (f *packetFilter) keep(stands bool, free []netip.Addr) error {
	wanted := f.renderChains(stands, free)
	listed, err := listRules()
	if err != nil || (wanted == f.written && listed == f.listed) {
		return err
	}
	script := "*mangle\n" + wanted
	for _, hook := range []string{"FORWARD", "INPUT"} {
		if jump := hook + " -j " + fence + "\n"; !strings.Contains(listed, jump) {
			script += "-I " + jump
		}
	}
	if _, err := run(script+"COMMIT\n", "iptables-nft-restore", "--noflush"); err != nil {
		return fmt.Errorf("no policy holds: the kernel refuses the rules (is there a module xt_NFQUEUE?): %w", err)
	}
	senders := noGuard
	if stands {
		senders = guard
	}
	if _, err := run(senders, "nft", "--file", "-"); err != nil {
		return fmt.Errorf("pods can pass for others: the kernel refuses the rules (is there a module nft_fib_inet?): %w", err)
	}
	f.written = wanted
	f.listed, err = listRules()
	return err
}

func (f *packetFilter) renderChains(stands bool, free []netip.Addr) string {
	var rules strings.Builder
	fmt.Fprintf(&rules, ":%[1]s -\n:%[1]s-FROM -\n:%[1]s-TO -\n", fence)
	if stands {
		fmt.Fprintf(&rules, "-A %s -m conntrack --ctstate ESTABLISHED,RELATED -j RETURN\n", fence)
	}
	first := f.ownPods.Addr()
	for _, side := range []struct{ chain, match string }{{fence + "-FROM", "-s"}, {fence + "-TO", "-d"}} {
		if stands {
			fmt.Fprintf(&rules, "-A %s %s %s -j %s\n", fence, side.match, f.ownPods, side.chain)
			for _, address := range append([]netip.Addr{first, first.Next(), f.asker}, free...) {
				fmt.Fprintf(&rules, "-A %s %s %s -j RETURN\n", side.chain, side.match, address)
			}
		}
		// Also where nothing leads here: a kernel that can't do it says so before the first policy.
		fmt.Fprintf(&rules, "-A %s -j NFQUEUE --queue-num %d\n", side.chain, queueNumber)
	}
	return rules.String()
}

func listRules() (string, error) { return run("", "iptables-nft", "--table", "mangle", "--list-rules") }

func run(input, program string, words ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	command := exec.CommandContext(ctx, program, words...)
	command.Stdin = strings.NewReader(input)
	said, err := command.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, strings.Join(strings.Fields(string(said)), " "))
	}
	return string(said), nil
}
