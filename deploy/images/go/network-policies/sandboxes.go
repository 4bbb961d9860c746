package main

import (
	"encoding/json"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// sandboxes tells whose an address of this node is, from what CNI answered before the pod's first container began. The
// apiserver hears of it a second later.
type sandboxes struct {
	folder string
	sync.Mutex
	readAt    time.Time // of the folder's last change, if all in it was read
	byFile    map[string]sandbox
	byAddress map[netip.Addr]string
}

type sandbox struct {
	address netip.Addr
	pod     string
}

func (s *sandboxes) addresses() []netip.Addr {
	return slices.SortedFunc(maps.Keys(s.read()), netip.Addr.Compare)
}

// LookupPod gives "NAMESPACE/NAME".
func (s *sandboxes) LookupPod(written string) (string, bool) {
	address, _ := netip.ParseAddr(written)
	pod, isKnown := s.read()[address]
	return pod, isKnown
}

func (s *sandboxes) read() map[netip.Addr]string {
	s.Lock()
	defer s.Unlock()
	folder, err := os.Stat(s.folder) // there is none before the first pod
	if err != nil || folder.ModTime().Equal(s.readAt) {
		return s.byAddress
	}
	isSettled := time.Since(folder.ModTime()) > 2*time.Second // a file may come in the same tick, or be half written
	files, _ := os.ReadDir(s.folder)
	before := s.byFile
	s.byFile, s.byAddress = map[string]sandbox{}, map[netip.Addr]string{}
	for _, file := range files {
		found, isRead := before[file.Name()]
		if !isRead {
			found, isRead = readSandbox(filepath.Join(s.folder, file.Name()))
		}
		if isRead {
			s.byFile[file.Name()] = found
		}
		if found.address.IsValid() {
			s.byAddress[found.address] = found.pod
		}
		isSettled = isSettled && isRead
	}
	if isSettled {
		s.readAt = folder.ModTime()
	}
	return s.byAddress
}

// readSandbox gives one without an address for a pod's loopback, and for a pod of before the last boot.
func readSandbox(path string) (found sandbox, isRead bool) {
	var cached struct {
		IfName  string
		CniArgs [][2]string
		Result  struct {
			Interfaces []struct{ Name string } // the server's end first
			IPs        []struct{ Address netip.Prefix }
		}
	}
	content, err := os.ReadFile(path)
	if err != nil || json.Unmarshal(content, &cached) != nil {
		return found, false
	}
	ends, ips := cached.Result.Interfaces, cached.Result.IPs
	if cached.IfName != "eth0" || len(ends) < 2 || len(ips) == 0 {
		return found, true
	}
	if _, err := os.Stat(filepath.Join("/sys/class/net", ends[0].Name)); err != nil {
		return found, true
	}
	arguments := map[string]string{}
	for _, pair := range cached.CniArgs {
		arguments[pair[0]] = pair[1]
	}
	return sandbox{ips[0].Address.Addr(), arguments["K8S_POD_NAMESPACE"] + "/" + arguments["K8S_POD_NAME"]}, true
}
