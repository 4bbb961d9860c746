package main

import (
	"maps"
	"net/url"
	"strings"
	"sync"
	"time"
)

const (
	slowFailure      = 2 * time.Second // A refused connection or a rejected certificate fails sooner.
	slowHostMemory   = 5 * time.Minute
	connectionFailed = "failed to do request" // containerd's text for a request without a response
)

// slowHosts remembers the registries that recently did not respond. The kubelet pulls few images at a time, so such a
// registry would delay every pod on the node.
type slowHosts struct {
	lock     sync.Mutex
	failedAt map[string]time.Time
}

func (s *slowHosts) record(source candidate, response reply, duration time.Duration) {
	s.lock.Lock()
	defer s.lock.Unlock()
	message, _ := url.PathUnescape(response.message)
	if duration >= slowFailure && strings.Contains(message, connectionFailed) {
		s.failedAt[source.host()] = time.Now()
	} else {
		delete(s.failedAt, source.host())
	}
}

// moveLast returns the candidates with those of slow hosts at the end. A slow host can be the image's only source.
func (s *slowHosts) moveLast(candidates []candidate) []candidate {
	s.lock.Lock()
	defer s.lock.Unlock()
	maps.DeleteFunc(s.failedAt, func(_ string, at time.Time) bool { return time.Since(at) > slowHostMemory })
	var first, last []candidate
	for _, source := range candidates {
		if _, isSlow := s.failedAt[source.host()]; isSlow {
			last = append(last, source)
		} else {
			first = append(first, source)
		}
	}
	return append(first, last...)
}
