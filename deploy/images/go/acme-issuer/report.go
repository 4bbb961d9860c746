package main

// This file publishes problems: in a ConfigMap that Fairlead's agents read, and as Events that tenants can read.

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"
)

const (
	statusConfigMap     = "status"
	reportKey           = "report.json"
	maxReportedProblems = 100
	maxDetailLength     = 300
)

// reason is the code of a problem. Fairlead's controller selects its advice by these values.
type reason string

const (
	noDNSRecord      reason = "NoDNSRecord"
	wrongDNSRecord   reason = "WrongDNSRecord"
	unreachable      reason = "Unreachable"
	routeNotReady    reason = "RouteNotReady"
	validationFailed reason = "ValidationFailed"
	rateLimited      reason = "RateLimited"
	rejected         reason = "Rejected"
	serverError      reason = "ServerError"
	interrupted      reason = "Interrupted"
	limitReached     reason = "LimitReached"
	tooManyHosts     reason = "TooManyHostnames"
	notServed        reason = "NotServed"
	notSaved         reason = "NotSaved"
	noIPv6           reason = "NoIPv6"
)

// problem explains why a hostname has no certificate, has one that expires soon, or is not served. Times are Unix times.
type problem struct {
	Host    string `json:"host"`
	Ingress string `json:"ingress"`
	Reason  reason `json:"reason"`
	Detail  string `json:"detail"`
	Expires int64  `json:"expires,omitempty"`
	Retry   int64  `json:"retry,omitempty"`

	isTenant bool
}

type report struct {
	Total    int       `json:"total"`
	Problems []problem `json:"problems"`
}

// encodeReport lists tenants last and otherwise expiring certificates first, because only the first are displayed.
func encodeReport(problems []problem) string {
	rank := func(item problem) int {
		result := 0
		if item.isTenant {
			result += 3
		}
		if item.Expires == 0 {
			result++
		}
		if item.Reason == noIPv6 {
			result++
		}
		return result
	}
	sorted := slices.SortedFunc(slices.Values(problems), func(a, b problem) int {
		return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Expires, b.Expires), strings.Compare(a.Host, b.Host))
	})
	encoded, _ := json.Marshal(report{len(sorted), append([]problem{}, sorted[:min(len(sorted), maxReportedProblems)]...)})
	return string(encoded)
}

// recordEvent logs a message and adds it to the Events of the hostname's Ingress. A lost Event needs no retry.
func recordEvent(ctx context.Context, api *apiClient, target host, kind string, cause reason, message string) {
	log.Printf("%s: %s: %s", target.name, cause, message)
	now := time.Now().UTC().Format(time.RFC3339)
	event := map[string]any{
		"metadata":       metadata{GenerateName: "acme-issuer-"},
		"involvedObject": target.ingress,
		"source":         map[string]string{"component": serviceName},
		"type":           kind,
		"reason":         cause,
		"message":        message,
		"firstTimestamp": now,
		"lastTimestamp":  now,
	}
	if err := api.call(ctx, http.MethodPost, fmt.Sprintf("/api/v1/namespaces/%s/events", target.ingress.Namespace), event, nil); err != nil {
		log.Printf("%s: cannot record an Event: %v", target.name, err)
	}
}

// toSentence makes text short and printable. An ACME server quotes responses, which anyone may have written.
func toSentence(text string) string {
	words := strings.FieldsFunc(strings.ReplaceAll(text, "`", "'"), func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	line := []rune(strings.TrimRight(strings.Join(words, " "), "."))
	if len(line) > maxDetailLength {
		return string(line[:maxDetailLength]) + "..."
	}
	return string(line) + "."
}
