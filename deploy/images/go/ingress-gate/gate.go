package main

// This file blocks and releases Traefik's ports, without privileges.
//
// Traefik listens on the wildcard address with SO_REUSEPORT. Linux prefers a socket that is bound to the packet's exact
// address, so such a socket with a filter that drops everything receives all new connections. The client's next
// retransmission reaches Traefik once that socket is closed. Established connections are not affected.

import (
	"context"
	"errors"
	"log"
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
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		log.Printf("cannot list the pod's addresses: %v", err)
	}
	config := net.ListenConfig{Control: dropPackets}
	config.SetMultipathTCP(false) // Its sockets do not support filters.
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

func dropPackets(_, _ string, connection syscall.RawConn) error {
	var optionErr error
	err := connection.Control(func(descriptor uintptr) {
		program := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
		optionErr = errors.Join(
			unix.SetsockoptInt(int(descriptor), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1),
			unix.SetsockoptSockFprog(int(descriptor), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program),
		)
	})
	return errors.Join(err, optionErr)
}
