package main

// This file blocks and releases Traefik's ports, without privileges.
//
// Traefik listens on the wildcard address with SO_REUSEPORT. Linux prefers a socket that is bound to the packet's exact
// address, so such a socket receives all new connections. It drops them by requiring the highest TTL, which no routed
// packet has. A socket filter would need CAP_NET_ADMIN on newer kernels. The client's next retransmission reaches
// Traefik once that socket is closed. Established connections are not affected.

import (
	"context"
	"errors"
	"log"
	"math"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// gate blocks new connections to some ports of the pod while it has listeners.
type gate struct {
	ports     []string
	listeners []net.Listener
}

// block skips an address that it cannot bind, because wrong responses for a moment are better than no ingress.
func (g *gate) block() {
	if g.listeners != nil {
		return
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		log.Printf("cannot list the pod's addresses: %v", err)
	}
	config := net.ListenConfig{Control: dropPackets}
	config.SetMultipathTCP(false) // Its sockets do not support a minimum TTL.
	for _, address := range addresses {
		network, isNetwork := address.(*net.IPNet)
		if !isNetwork || !network.IP.IsGlobalUnicast() {
			continue
		}
		for _, port := range g.ports {
			listener, err := config.Listen(context.Background(), "tcp", net.JoinHostPort(network.IP.String(), port))
			if err != nil {
				log.Printf("cannot block port %s: %v", port, err)
				continue
			}
			g.listeners = append(g.listeners, listener)
		}
	}
}

func (g *gate) release() {
	for _, listener := range g.listeners {
		listener.Close()
	}
	g.listeners = nil
}

func dropPackets(network, _ string, connection syscall.RawConn) error {
	level, option := unix.IPPROTO_IP, unix.IP_MINTTL
	if network == "tcp6" {
		level, option = unix.IPPROTO_IPV6, unix.IPV6_MINHOPCOUNT
	}
	var optionErr error
	err := connection.Control(func(descriptor uintptr) {
		optionErr = errors.Join(
			unix.SetsockoptInt(int(descriptor), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1),
			unix.SetsockoptInt(int(descriptor), level, option, math.MaxUint8),
		)
	})
	return errors.Join(err, optionErr)
}
