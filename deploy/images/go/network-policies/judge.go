package main

import (
	"context"
	"net"
	"net/netip"

	"sigs.k8s.io/kube-network-policies/pkg/api"
	"sigs.k8s.io/kube-network-policies/pkg/network"
)

type verdict int

const (
	refuse verdict = iota
	admit
	postpone // one end is a pod of which this node has not heard yet
)

const dnsPort = 53

// end is one end of a connection. `isPod`: its address is for pods; `isOwn`: for those of this node.
type end struct {
	pod                  *api.PodInfo
	isPod, isOwn, isNode bool
}

func (e end) isUnknown() bool { return e.isPod && e.pod == nil }

// judge says what becomes of a connection's first packet. Each node speaks for its own pods alone.
func (c *cluster) judge(packet network.Packet) verdict {
	from, to := c.findEnd(packet.SrcIP), c.findEnd(packet.DstIP)
	if packet.DstPort == dnsPort && packet.DstIP.Equal(c.address.AsSlice()) {
		to.pod = c.describeDNS()
	}
	switch {
	case from.isOwn && from.isUnknown(), to.isOwn && to.isUnknown():
		return postpone
	case packet.SrcIP.Equal(packet.DstIP), c.mayLeave(packet, from, to) && c.mayArrive(packet, from, to):
		return admit
	case from.isUnknown(), to.isUnknown():
		return postpone
	}
	return refuse
}

func (c *cluster) mayLeave(packet network.Packet, from, to end) bool {
	return !from.isOwn || passes(c.evaluator.EvaluateEgress(context.Background(), &packet, from.pod, to.pod))
}

func (c *cluster) mayArrive(packet network.Packet, from, to end) bool {
	if !to.isOwn || passes(c.evaluator.EvaluateIngress(context.Background(), &packet, from.pod, to.pod)) {
		return true
	}
	// A client of a LoadBalancer that another node passes on has that node's address among the pods. A policy for
	// "everybody but pods" means it too.
	packet.SrcIP = net.IPv4zero
	return from.isNode && passes(c.evaluator.EvaluateIngress(context.Background(), &packet, nil, to.pod))
}

func passes(said api.Verdict, err error) bool { return err == nil && said != api.VerdictDeny }

func (c *cluster) findEnd(ip net.IP) end {
	address, _ := netip.AddrFromSlice(ip.To4())
	first := netip.PrefixFrom(address, c.ownPods.Bits()).Masked().Addr()
	switch {
	case !c.allPods.Contains(address), address == c.asker:
		return end{}
	case address == first, address == first.Next(): // flannel's, and the pods' gateway
		return end{isNode: true}
	case c.ownPods.Contains(address):
		pod, _ := c.own.GetPodInfoByIP(address.String())
		return end{pod: pod, isPod: true, isOwn: true}
	}
	pod, _ := c.others.GetPodInfoByIP(address.String())
	return end{pod: pod, isPod: true}
}

// describeDNS gives this node's CoreDNS as the pod that it is in other clusters, and that policies name.
func (c *cluster) describeDNS() *api.PodInfo {
	home := &api.Namespace{Name: "kube-system"}
	if found, err := c.namespaces.Get(home.Name); err == nil {
		home.Labels = found.Labels
	}
	return &api.PodInfo{
		Name:      "coredns",
		Namespace: home,
		Labels:    map[string]string{"k8s-app": "kube-dns"},
		ContainerPorts: []*api.ContainerPort{
			{Name: "dns", Port: dnsPort, Protocol: "UDP"}, {Name: "dns-tcp", Port: dnsPort, Protocol: "TCP"},
		},
	}
}
