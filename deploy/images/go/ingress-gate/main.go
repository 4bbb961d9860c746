// The ingress gate runs in each Traefik pod, and keeps clients away until Traefik has loaded its routes and certificates.
//
// Traefik listens as soon as it starts, and a host port ignores the pod's readiness. Clients would get status 404 and a
// self-signed certificate. The gate blocks the ports until Traefik serves two routes that Fairlead defines for this
// purpose, and again whenever Traefik exits. It forwards no traffic, so the ports are open if the gate itself fails.
package main

import (
	"errors"
	"flag"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

const pollInterval = 50 * time.Millisecond

var client = http.Client{
	Timeout:       5 * time.Second,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func main() {
	ports := flag.String("ports", "80,443", "the ports to block")
	traefik := flag.String("traefik", "127.0.0.1:8080", "the address of the entry point with the routes to wait for")
	ingressPatience := flag.Duration("ingress-patience", 30*time.Second, "the longest wait for a missing Ingress")
	gatewayPatience := flag.Duration("gateway-patience", 3*time.Second, "the longest additional wait for a missing HTTPRoute")
	flag.Parse()

	// As process 1, the gate has no default action for this signal.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	go func() {
		<-signals
		os.Exit(0)
	}()

	ingress := route{*traefik, "/ready/ingress", *ingressPatience}
	gateway := route{*traefik, "/ready/gateway", *gatewayPatience}
	g := gate{ports: strings.Split(*ports, ",")}
	for {
		if !ingress.exists() {
			g.block()
			log.Print("blocking new connections until Traefik has loaded its routes")
			ingress.wait()
			gateway.wait()
			g.release()
		}
		log.Print("Traefik receives connections")
		waitForExit(*traefik)
	}
}

// route is a path that redirects as soon as Traefik has loaded the objects of one Kubernetes API.
type route struct {
	address  string
	path     string
	patience time.Duration
}

func (r route) exists() bool {
	return r.probe() == http.StatusFound
}

// probe returns the HTTP status of the route, or 0 if Traefik does not respond.
func (r route) probe() int {
	response, err := client.Get("http://" + r.address + r.path)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	io.Copy(io.Discard, response.Body)
	return response.StatusCode
}

// wait returns once the route exists. It also returns if Traefik could have loaded the route for the duration of
// patience, because a deleted object or a missing CRD must not close every site.
func (r route) wait() {
	deadline := time.Now().Add(r.patience)
	for polls := 0; ; polls++ {
		status := r.probe()
		if status == http.StatusFound {
			return
		}
		isDue := time.Now().After(deadline)
		if status == 0 || ((isDue || polls%20 == 0) && !canReachAPIServer()) {
			deadline = time.Now().Add(r.patience)
		} else if isDue {
			log.Printf("Traefik has no route for %s after %s, continuing without it", r.path, r.patience)
			return
		}
		time.Sleep(pollInterval)
	}
}

func canReachAPIServer() bool {
	address := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	connection, err := net.DialTimeout("tcp", address, 500*time.Millisecond)
	if err == nil {
		connection.Close()
	}
	return err == nil
}

// waitForExit returns when Traefik refuses connections. An idle connection reports the exit without polling.
func waitForExit(address string) {
	for {
		connection, err := net.Dial("tcp", address)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return
		}
		if err == nil {
			io.Copy(io.Discard, connection)
			connection.Close()
		}
		time.Sleep(pollInterval)
	}
}
