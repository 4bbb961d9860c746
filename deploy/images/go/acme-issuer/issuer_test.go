package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-acme/lego/v5/acme"
)

const directory = "https://ca.test/dir"

var start = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

func expect[T comparable](t *testing.T, what string, actual, expected T) {
	t.Helper()
	if actual != expected {
		t.Errorf("%s: got %v, expected %v", what, actual, expected)
	}
}

func buildIngress(namespace string, annotations map[string]string, names ...string) ingress {
	result := ingress{Metadata: metadata{Namespace: namespace, Name: "web", Annotations: annotations}}
	for _, name := range names {
		result.Spec.Rules = append(result.Spec.Rules, ingressRule{Host: name})
	}
	return result
}

func withSecret(item ingress, name string, hosts ...string) ingress {
	item.Spec.TLS = []ingressTLS{{hosts, name}}
	return item
}

func buildSelector(ingresses ...ingress) *hostSelector {
	selector := newHostSelector(false, func(name string) bool { return name == "z.shop.site.com" })
	selector.addNamespace(metadata{Name: "shop", Labels: map[string]string{tenantLabel: "shop"}, Annotations: map[string]string{domainsAnnotation: "shop.site.com"}})
	selector.addNamespace(metadata{Name: "empty", Labels: map[string]string{tenantLabel: "empty"}})
	for _, item := range ingresses {
		selector.addIngress(item)
	}
	return selector
}

// describeSelection lists the selected hostnames, each with a ">" if it is redirected.
func describeSelection(selector *hostSelector) string {
	selected, _ := selector.selectHosts()
	var names []string
	for _, target := range selected {
		if target.redirects {
			target.name += ">"
		}
		names = append(names, target.name)
	}
	return strings.Join(names, " ")
}

func TestHostSelection(t *testing.T) {
	plain := buildIngress("default", nil, "a.site.com")
	annotate := func(key, value string) ingress {
		return buildIngress("default", map[string]string{key: value}, "a.site.com")
	}
	otherClass, solver := plain, plain
	otherClass.Spec.IngressClassName = "nginx"
	solver.Metadata.Labels = map[string]string{solverLabel: "true"}
	for name, test := range map[string]struct {
		ingresses []ingress
		expected  string
	}{
		"plain":                   {[]ingress{plain, plain}, "a.site.com>"},
		"tls without a Secret":    {[]ingress{withSecret(plain, "", "a.site.com")}, "a.site.com>"},
		"own Secret":              {[]ingress{withSecret(plain, "own")}, ""},
		"another Ingress' Secret": {[]ingress{plain, withSecret(plain, "own")}, ""},
		"wildcard Secret":         {[]ingress{plain, withSecret(buildIngress("default", nil, "site.com"), "own", "*.site.com")}, ""},
		"cert-manager":            {[]ingress{annotate("cert-manager.io/cluster-issuer", "x")}, ""},
		"cert-manager's solver":   {[]ingress{solver}, ""},
		"opt-out":                 {[]ingress{annotate(optOutAnnotation, "false")}, ""},
		"other class":             {[]ingress{otherClass, annotate("kubernetes.io/ingress.class", "nginx")}, ""},
		"only HTTP":               {[]ingress{annotate(entryPointsAnnotation, "web")}, ""},
		"a path with only HTTP":   {[]ingress{plain, annotate(entryPointsAnnotation, "web")}, "a.site.com"},
		"tenant's domains":        {[]ingress{buildIngress("shop", nil, "shop.site.com", "myshop.site.com", "a.site.com")}, "shop.site.com>"},
		"tenant without domains":  {[]ingress{buildIngress("empty", nil, "a.site.com")}, ""},
		"tenant's foreign Secret": {[]ingress{plain, withSecret(buildIngress("shop", nil, "a.site.com"), "own", "*.site.com")}, "a.site.com>"},
	} {
		expect(t, name, describeSelection(buildSelector(test.ingresses...)), test.expected)
	}
}

func TestOnlyTheOwnersGatewayRouteStopsTheRedirect(t *testing.T) {
	for namespace, expected := range map[string]string{"default": "a.site.com", "shop": "a.site.com>"} {
		selector := buildSelector(buildIngress("default", nil, "a.site.com"))
		route := gatewayRoute{Metadata: metadata{Namespace: namespace}}
		route.Spec.Hostnames = []string{"*.com"}
		selector.addGatewayRoute(route)
		expect(t, namespace, describeSelection(selector), expected)
	}
}

func TestEligibleNames(t *testing.T) {
	for names, expected := range map[string][2]bool{
		"site.com a.b.site.co.uk site.co.za site.pm me.duckdns.org":    {true, true},
		"app.internal app.test app.corp www.example.com nas.home.arpa": {false, true},
		"*.site.com 192.0.2.1 intranet app.localhost a.cluster.local":  {false, false},
	} {
		for name := range strings.FieldsSeq(names) {
			expect(t, name, [2]bool{newHostSelector(false, nil).isEligible(name), newHostSelector(true, nil).isEligible(name)}, expected)
		}
	}
}

func TestNewHostnamesOfATenantDisplaceNoOther(t *testing.T) {
	selector := buildSelector(buildIngress("default", nil, "z.site.com"), buildIngress("shop", nil, "z.shop.site.com"))
	for index := range 2 * maxRulesPerTenant {
		selector.addIngress(buildIngress("shop", nil, fmt.Sprintf("a%d.shop.site.com", index)))
	}
	selected, excess := selector.selectHosts()
	expect(t, "selected", len(selected), maxHostsPerTenant+1)
	expect(t, "bounded", len(excess) < maxRulesPerTenant, true)
	expect(t, "displaced", slices.ContainsFunc(excess, func(target host) bool { return target.name[0] == 'z' }), false)
}

func buildIssued(lifetime time.Duration) *record {
	return &record{history: history{Directory: directory, Issued: start}, certificate: &certificate{notAfter: start.Add(lifetime)}}
}

func TestRenewalTime(t *testing.T) {
	window := func(from time.Duration) acme.Window {
		return acme.Window{Start: start.Add(from), End: start.Add(from + day)}
	}
	for name, test := range map[string]struct {
		lifetime time.Duration
		window   acme.Window
		expected time.Duration
	}{
		"90 days":         {90 * day, acme.Window{}, 60 * day},
		"6 days":          {6 * day, acme.Window{}, 3 * day},
		"2 minutes":       {2 * time.Minute, acme.Window{}, time.Minute},
		"early window":    {90 * day, window(5 * day), 5 * day},
		"past window":     {90 * day, window(-5 * day), time.Hour},
		"too late window": {80 * day, window(79 * day), 60 * day},
	} {
		expect(t, name, findRenewalTime(buildIssued(test.lifetime), directory, test.window).Sub(start), test.expected)
	}
	expect(t, "other directory", findRenewalTime(buildIssued(day), "other", acme.Window{}).IsZero(), true)
}

// Let's Encrypt's bucket holds five failed validations, and refills one every 12 minutes.
func TestFailingValidationsStayWithinTheRateLimit(t *testing.T) {
	for name, item := range map[string]*record{"new": {}, "expiring": buildIssued(time.Hour)} {
		for _, isDNSChanging := range []bool{false, true} {
			tokens, now := 5.0, start
			for count := 1; count <= 100; count++ {
				item.Failure = &failure{Directory: directory, Count: count, At: now, Reason: validationFailed, Check: "false", Ordered: true}
				tokens--
				if tokens < 0 {
					t.Fatalf("%s: failure %d exceeds the limit", name, count)
				}
				retry := findRetryTime(item, directory, fmt.Sprint(isDNSChanging))
				tokens, now = min(5, tokens+retry.Sub(now).Minutes()/12), retry
			}
			expect(t, "daily attempts", now.Sub(item.Failure.At) == day, true)
		}
	}
}

func TestRetryAfterHoldsUntilTheDirectoryChanges(t *testing.T) {
	limited := &acme.RateLimitedError{ProblemDetails: &acme.ProblemDetails{Type: acme.RateLimitedErrorType, RetryAfter: 3 * day}}
	cause, _, retryAfter := classifyError(limited)
	item := buildIssued(day)
	item.Failure = &failure{Directory: directory, Count: 1, At: start, RetryAfter: start.Add(retryAfter), Reason: cause, Ordered: true}
	expect(t, "reason", cause, rateLimited)
	expect(t, "retry", findRetryTime(item, directory, "changed"), start.Add(3*day))
	expect(t, "other directory", findRetryTime(item, "other", "").IsZero(), true)
	expect(t, "obsolete during the backoff", isObsolete(item, start.Add(2*day)), false)
	expect(t, "obsolete afterward", isObsolete(item, start.Add(3*day)), true)
}

func TestAFailureWithoutAnOrderIsCheap(t *testing.T) {
	item := &record{history: history{Failure: &failure{Directory: directory, Count: 50, At: start, Reason: rejected}}}
	later := start.Add(time.Second)
	expect(t, "retry", findRetryTime(item, directory, ""), start.Add(maxServerDelay))
	expect(t, "obsolete", isObsolete(item, later), true)
	expect(t, "outdated after a restart", item.Failure.isOutdated(later, later), true)
	item.Failure.RetryAfter = start.Add(time.Hour)
	expect(t, "outdated before Retry-After", item.Failure.isOutdated(later, later), false)
}

func TestEarlyRetries(t *testing.T) {
	item := &record{history: history{Failure: &failure{Directory: directory, Count: 9, At: start, Reason: validationFailed, Ordered: true}}}
	expect(t, "changed check", findRetryTime(item, directory, "changed"), start.Add(steadyValidationDelay))
	item.Failure = &failure{Directory: directory, Count: 1, At: start, Reason: serverError, Ordered: true, Finalized: true}
	expect(t, "lost certificate", findRetryTime(item, directory, "changed"), start.Add(firstDuplicateDelay))
	item.skipsBackoff = true
	expect(t, "annotation", findRetryTime(item, directory, "").After(start), false)
}

func TestTheServersReasonIsShownBehindNAT(t *testing.T) {
	server := newIssuer(settings{directory: directory}, nil, nil)
	item := &entry{record: &record{history: history{Failure: &failure{Directory: directory, Count: 1, Reason: validationFailed}}}}
	expect(t, "NAT", server.describeFailure(item, checkResult{reason: unreachable}).Reason, validationFailed)
	expect(t, "DNS", server.describeFailure(item, checkResult{reason: wrongDNSRecord}).Reason, wrongDNSRecord)
}

func TestAnOldPodKeepsItsSuccessorsCertificate(t *testing.T) {
	server, item := newIssuer(settings{directory: "other"}, nil, nil), &entry{record: buildIssued(day)}
	server.started = start.Add(-time.Hour)
	expect(t, "old pod", server.findOrderTime(item), start.Add(overlapDelay))
	server.started = start.Add(time.Second)
	expect(t, "new pod", server.findOrderTime(item).IsZero(), true)
}

func TestATenantDoesNotFillTheBatch(t *testing.T) {
	server := &issuer{entries: map[string]*entry{"site": {isDue: true, nextWork: start}}}
	for index := range 100 {
		server.entries[fmt.Sprint(index)] = &entry{host: host{tenant: "shop"}, isDue: true}
	}
	batch := server.pickBatch(start)
	expect(t, "size", len(batch), batchSize)
	expect(t, "has the other hostname", slices.Contains(batch, server.entries["site"]), true)
}

func TestErrorClasses(t *testing.T) {
	for expected, err := range map[reason]error{
		serverError:      &acme.ProblemDetails{HTTPStatus: 503},
		rejected:         &acme.ProblemDetails{HTTPStatus: 400, Type: acme.RejectedIdentifierErrorType},
		validationFailed: validationError{errors.New("the connection was reset")},
	} {
		cause, _, _ := classifyError(err)
		expect(t, err.Error(), cause, expected)
	}
	expect(t, "quoted response", toSentence("a\x1b[2J\n`b`."), "a [2J 'b'.")
}

// placeOrders places as many orders as the limits allow, one attempt per minute, and returns their number.
func placeOrders(orders *orderLog, target host, duration time.Duration, isFailing bool) int {
	placed := 0
	for elapsed := time.Duration(0); elapsed < duration; elapsed += time.Minute {
		next := newOrder(target, false, start.Add(elapsed))
		if description, _ := orders.findExceededLimit(next); description == "" {
			orders.add(next)
			next.Failed = isFailing
			placed++
		}
	}
	return placed
}

func TestTenantsCannotUseUpSharedLimits(t *testing.T) {
	shop := host{name: "a.shop.site.com", tenant: "shop"}
	expect(t, "certificates of a tenant", placeOrders(&orderLog{}, shop, 7*day, false), 15)
	expect(t, "failed orders of a tenant", placeOrders(&orderLog{}, shop, 6*time.Hour, true), 40)

	orders, placed := &orderLog{}, 0
	for index := range 10 {
		placed += placeOrders(orders, host{name: "a.site.com", tenant: fmt.Sprint(index)}, time.Hour, false)
	}
	expect(t, "certificates of all tenants", placed, 40)
	expect(t, "another domain", placeOrders(orders, host{name: "other.com", tenant: "new"}, time.Minute, false), 1)
	expect(t, "not a tenant", placeOrders(orders, host{name: "site.com"}, time.Minute, false), 1)

	for index := range 20 {
		placeOrders(orders, host{name: "failing.com", tenant: fmt.Sprint("failing", index)}, time.Hour, true)
	}
	description, _ := orders.findExceededLimit(newOrder(shop, true, start.Add(time.Hour)))
	expect(t, "orders", len(orders.Orders), 200)
	expect(t, "limit of a renewal", description, "")
	orders.add(newOrder(shop, true, start.Add(8*day)))
	expect(t, "orders after a week", len(orders.Orders), 1)
}

func TestSelfCheckOutcomes(t *testing.T) {
	addresses := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}
	for name, test := range map[string]struct {
		outcomes []error
		expected reason
	}{
		"all pass":           {[]error{nil, nil}, ""},
		"pod without IPv6":   {[]error{nil, syscall.ENETUNREACH}, ""},
		"one does not reply": {[]error{nil, syscall.ETIMEDOUT}, unreachable},
		"one is foreign":     {[]error{syscall.ETIMEDOUT, errWrongResponse}, wrongDNSRecord},
	} {
		expect(t, name, judgeAddresses("site.com", addresses, test.outcomes).reason, test.expected)
	}
	expect(t, "NAT", findGraceEnd(&record{}, unreachable, start), start.Add(time.Minute))
	expect(t, "split DNS", findGraceEnd(&record{}, wrongDNSRecord, start), start.Add(time.Hour))
	expect(t, "short lifetime", findGraceEnd(buildIssued(4*time.Minute), wrongDNSRecord, start), start.Add(time.Minute))
}

func TestAAAARecordsOfAnIPv4Cluster(t *testing.T) {
	const previous = "previous"
	for name, test := range map[string]struct {
		address            string
		err                error
		isDualStack, proxy bool
		expected           string
	}{
		"record":        {address: "2001:db8::1", expected: "2001:db8::1"},
		"dual stack":    {address: "2001:db8::1", isDualStack: true},
		"proxy":         {address: "2001:db8::1", proxy: true},
		"DNS64":         {address: "64:ff9b::c000:201"},
		"no record":     {err: &net.DNSError{IsNotFound: true}},
		"only IPv4":     {err: &net.AddrError{}},
		"failed lookup": {err: &net.DNSError{IsTimeout: true}, expected: previous},
	} {
		server := &issuer{isDualStack: test.isDualStack}
		server.lookUp = func(context.Context, string, string) ([]netip.Addr, error) {
			if test.err != nil {
				return nil, test.err
			}
			return []netip.Addr{netip.MustParseAddr(test.address)}, nil
		}
		item := &entry{host: host{name: "site.com", hasIPv6Proxy: test.proxy}, ipv6Warning: previous}
		server.checkIPv6Records(t.Context(), item)
		expect(t, name, item.ipv6Warning == "", test.expected == "")
		expect(t, name, strings.Contains(item.ipv6Warning, test.expected), true)
		expect(t, name+" blocks no order", item.problem, problem{})
	}
	expect(t, "alone", addIPv6Warning(problem{}, "AAAA.").Reason, noIPv6)
	expect(t, "as a cause", addIPv6Warning(problem{Reason: validationFailed, Detail: "404."}, "AAAA."), problem{Reason: validationFailed, Detail: "404. AAAA."})
	expect(t, "unrelated", addIPv6Warning(problem{Reason: rateLimited}, "AAAA."), problem{Reason: rateLimited})

	selected, _ := buildSelector(buildIngress("default", map[string]string{ipv6ProxyAnnotation: "true"}, "site.com")).selectHosts()
	expect(t, "annotation", selected[0].hasIPv6Proxy, true)

	encoded := encodeReport([]problem{{Host: "a", Reason: noIPv6, Detail: "AAAA."}, {Host: "b", Reason: noDNSRecord}})
	expect(t, "missing certificates first", strings.Index(encoded, `"b"`) < strings.Index(encoded, `"a"`), true)
	entries := map[string]*entry{"a": {}}
	restoreProblems(entries, configMap{Data: map[string]string{reportKey: encoded}})
	expect(t, "after a restart", entries["a"].ipv6Warning, "AAAA.")
}

func TestChallengeResponsesContainOnlyTokens(t *testing.T) {
	server := newIssuer(settings{}, nil, nil)
	server.account.Store(&account{thumbprint: "print"})
	for token, expected := range map[string]int{"a-B_1": http.StatusOK, "%3Cscript%3E": http.StatusNotFound} {
		response := httptest.NewRecorder()
		newHandler(server).ServeHTTP(response, httptest.NewRequest(http.MethodGet, challengePrefix+token, nil))
		expect(t, token, response.Code, expected)
		expect(t, token, response.Body.String() == token+".print", expected == http.StatusOK)
	}
}

func TestTenantsCannotHideOtherProblems(t *testing.T) {
	problems := slices.Repeat([]problem{{Host: "a", Expires: 1, isTenant: true}}, 500)
	problems = append(problems, problem{Host: "missing"}, problem{Host: "zexpiring", Expires: 2})
	var decoded report
	expect(t, "error", json.Unmarshal([]byte(encodeReport(problems)), &decoded), nil)
	expect(t, "total", decoded.Total, 502)
	expect(t, "listed", len(decoded.Problems), maxReportedProblems)
	expect(t, "order", decoded.Problems[0].Host+" "+decoded.Problems[1].Host, "zexpiring missing")
}
