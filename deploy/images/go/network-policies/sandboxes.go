package main

import (
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
)

// sandboxes tells whose an address of this node is, from what CNI wrote before the pod's first container began. The
// apiserver hears of it a second later.
type sandboxes struct{ leases, results string }

func (s sandboxes) addresses() (leased []netip.Addr) {
	files, _ := os.ReadDir(s.leases) // there is no such folder before the first pod
	for _, file := range files {
		if address, err := netip.ParseAddr(file.Name()); err == nil {
			leased = append(leased, address)
		}
	}
	return leased
}

// LookupPod gives "NAMESPACE/NAME".
func (s sandboxes) LookupPod(address string) (string, bool) {
	lease, err := os.ReadFile(filepath.Join(s.leases, address))
	if err != nil {
		return "", false
	}
	// A lease has a container and an interface; a result is named for the network and these two.
	name := filepath.Base(s.leases) + "-" + strings.Join(strings.Fields(string(lease)), "-")
	content, err := os.ReadFile(filepath.Join(s.results, name))
	var result struct{ CniArgs [][2]string }
	if err != nil || json.Unmarshal(content, &result) != nil {
		return "", false
	}
	arguments := map[string]string{}
	for _, pair := range result.CniArgs {
		arguments[pair[0]] = pair[1]
	}
	return arguments["K8S_POD_NAMESPACE"] + "/" + arguments["K8S_POD_NAME"], true
}
