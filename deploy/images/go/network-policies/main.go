// Holds NetworkPolicies on one node. What a policy means is decided by SIG Network's kube-network-policies.
//
// Its own program does not fit: it learns of new pods by NRI, which Docker lacks, so their first packets are free; it
// knows no CoreDNS that is no pod; and where the kernel refuses its rules it lets everything pass, and says it is ready.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"
)

// How soon rules are back that others have taken away, as a firewall does when it is reloaded.
const lookAgain = 5 * time.Second

// node is this node's place in the network.
type node struct {
	name             string
	address, asker   netip.Addr
	ownPods, allPods netip.Prefix
}

func main() {
	var here node
	record := &sandboxes{}
	flag.StringVar(&here.name, "node", "", "this node's name")
	flag.TextVar(&here.address, "address", netip.Addr{}, "this node's address, at which CoreDNS answers")
	flag.TextVar(&here.asker, "asker", netip.Addr{}, "the agent's address among the pods")
	flag.TextVar(&here.ownPods, "own-pods", netip.Prefix{}, "this node's range for pods")
	flag.TextVar(&here.allPods, "all-pods", netip.Prefix{}, "the cluster's range for pods")
	flag.StringVar(&record.folder, "results", "", "where cri-dockerd keeps what CNI plugins answered")
	kubeconfig := flag.String("kubeconfig", "", "the way to the apiserver")
	listen := flag.String("health", "", "where /readyz is served")
	flag.Parse()
	log.SetFlags(0)

	go endWhenTold()
	var state health
	state.set(errors.New("the policies are not read yet"))
	filter := packetFilter{node: here}
	if len(record.addresses()) == 0 {
		// After a boot no pod may be quicker than its policy. Pods that run already are not cut off meanwhile.
		must(filter.keep(true, nil))
	}
	go func() { log.Fatal(http.ListenAndServe(*listen, &state)) }()
	known, err := watchCluster(context.Background(), *kubeconfig, here, record, state.set)
	must(err)
	must(answerQueue(context.Background(), known.judge))
	for {
		state.set(filter.keep(known.hasPolicies(), known.freeAddresses()))
		select {
		case <-known.changed:
		case <-time.After(lookAgain):
		}
	}
}

// The rules stay: while nobody judges, pods behind a fence begin no connection.
func endWhenTold() {
	told := make(chan os.Signal, 1)
	signal.Notify(told, syscall.SIGTERM, syscall.SIGINT)
	<-told
	os.Exit(0)
}

func must(err error) {
	if err != nil {
		log.Fatal("error: ", err)
	}
}

// health says whether policies hold, or why they don't.
type health struct{ fault atomic.Pointer[error] }

func (h *health) set(fault error) { h.fault.Store(&fault) }

func (h *health) ServeHTTP(answer http.ResponseWriter, _ *http.Request) {
	if fault := *h.fault.Load(); fault != nil {
		http.Error(answer, fault.Error(), http.StatusServiceUnavailable)
	}
}
