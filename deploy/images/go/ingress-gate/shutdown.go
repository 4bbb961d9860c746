package main

// This file keeps new clients away from a Traefik that is about to close its ports.
//
// At that moment, Traefik disconnects every client whose request it has not read yet. Such a client reports an error,
// whereas one that cannot connect tries another node.

import (
	"errors"
	"io"
	"net"
	"syscall"
	"time"
)

const (
	// acceptPeriod gives nodes time to learn that the pod is terminating. Traefik's `requestAcceptGraceTimeout` is
	// longer, and the difference is the time for the last clients to send their requests.
	acceptPeriod = 2 * time.Second
	// closeTimeout limits the wait for the ports to close, because a new Traefik may have opened them again.
	closeTimeout        = 2 * time.Second
	retransmissionDelay = 1100 * time.Millisecond
	// exitTimeout applies if Traefik does not stop with the gate.
	exitTimeout = 8 * time.Second
)

// waitForShutdown returns when Traefik refuses connections to its internal port, which it closes first. Traefik also
// closes idle HTTP connections then, which avoids polling.
func waitForShutdown(address string) {
	for {
		connection, err := net.Dial("tcp", address)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return
		}
		if err == nil {
			io.WriteString(connection, "GET /ping HTTP/1.1\r\nHost: gate\r\n\r\n")
			io.Copy(io.Discard, connection)
			connection.Close()
		}
		time.Sleep(pollInterval)
	}
}

// drain blocks the ports shortly before Traefik closes them, or at once if Traefik has crashed.
func drain(g *gate) {
	waitUntilClosed(g.ports[0], acceptPeriod)
	g.block()
	waitUntilClosed(g.ports[0], closeTimeout)
}

// waitUntilClosed connects to the loopback address, which the gate never blocks.
func waitUntilClosed(port string, timeout time.Duration) {
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); time.Sleep(pollInterval) {
		connection, err := net.DialTimeout("tcp", net.JoinHostPort("127.0.0.1", port), timeout)
		if err != nil {
			return
		}
		connection.Close()
	}
}
