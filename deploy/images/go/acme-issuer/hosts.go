package main

// This file decides which hostnames get a certificate. It does no I/O.

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/publicsuffix"
)

const (
	ingressClass          = "traefik"
	optOutAnnotation      = "fairlead.dev/acme"
	ipv6ProxyAnnotation   = "fairlead.dev/ipv6-proxy"
	entryPointsAnnotation = "traefik.ingress.kubernetes.io/router.entrypoints"
	tenantLabel           = "fairlead.dev/tenant"
	domainsAnnotation     = "fairlead.dev/domains"
	solverLabel           = "acme.cert-manager.io/http01-solver"

	maxHosts          = 1000
	maxHostsPerTenant = 100
	// maxRulesPerTenant limits memory use, because one Ingress can have tens of thousands of rules.
	maxRulesPerTenant = 2000
)

var (
	certManagerAnnotations = []string{"cert-manager.io/issuer", "cert-manager.io/cluster-issuer", "kubernetes.io/tls-acme"}
	localDomains           = []string{"localhost", "local", "invalid"}
	tooManyHostsDetail     = fmt.Sprintf("The issuer manages at most %d hostnames, and %d per tenant.", maxHosts, maxHostsPerTenant)
	reservedDomains        = []string{"example.com", "example.net", "example.org", "arpa", "onion"}
)

// host is a hostname that an Ingress uses. Its tenant is empty for other namespaces.
type host struct {
	name      string
	tenant    string
	ingress   reference
	created   time.Time
	redirects bool
	// hasIPv6Proxy is set if a CDN or load balancer serves the AAAA records.
	hasIPv6Proxy bool
}

// hostSelector collects the hostnames of Ingresses. Namespaces must be added first.
type hostSelector struct {
	hasPrivateCA   bool
	hasCertificate func(name string) bool
	tenantDomains  map[string][]string
	tenantRules    map[string]int
	requested      map[string]host
	// These sets can contain wildcards.
	excluded  map[string]bool
	needsHTTP map[string]bool
	// notices explain why an Ingress is skipped, by its UID.
	notices map[string]notice
}

// notice is an Event about a hostname that the issuer does not manage.
type notice struct {
	host
	kind    string
	reason  reason
	message string
}

func newHostSelector(hasPrivateCA bool, hasCertificate func(name string) bool) *hostSelector {
	return &hostSelector{
		hasPrivateCA:   hasPrivateCA,
		hasCertificate: hasCertificate,
		tenantDomains:  map[string][]string{},
		tenantRules:    map[string]int{},
		requested:      map[string]host{},
		excluded:       map[string]bool{},
		needsHTTP:      map[string]bool{},
		notices:        map[string]notice{},
	}
}

func (s *hostSelector) addNamespace(namespace metadata) {
	if _, isTenant := namespace.Labels[tenantLabel]; isTenant {
		s.tenantDomains[namespace.Name] = strings.Split(namespace.Annotations[domainsAnnotation], ",")
	}
}

// admit counts a rule, and reports whether its hostname may be considered. It repeats the admission policy of tenants,
// which does not cover objects from before a change of their domains.
func (s *hostSelector) admit(namespace, name string) bool {
	domains, isTenant := s.tenantDomains[namespace]
	if name == "" || !isTenant {
		return name != ""
	}
	s.tenantRules[namespace]++
	return isWithin(name, domains) && (s.tenantRules[namespace] <= maxRulesPerTenant || s.hasCertificate(name))
}

func (s *hostSelector) addIngress(item ingress) {
	meta := item.Metadata
	class := cmp.Or(item.Spec.IngressClassName, meta.Annotations["kubernetes.io/ingress.class"], ingressClass)
	if class != ingressClass || meta.Labels[solverLabel] != "" {
		return
	}
	var names []string
	for _, rule := range item.Spec.Rules {
		names = append(names, rule.Host)
	}
	isExcluded := hasOwnCertificate(item) || meta.Annotations[optOutAnnotation] == "false"
	if isExcluded {
		for _, entry := range item.Spec.TLS {
			names = append(names, entry.Hosts...)
		}
	}
	entryPoints := meta.Annotations[entryPointsAnnotation]
	for _, name := range names {
		switch {
		case !s.admit(meta.Namespace, name):
		case isExcluded:
			s.excluded[name] = true
			s.skip(s.describeHost(name, meta), "this Ingress names a TLS Secret, uses cert-manager, or has opted out")
		case entryPoints != "" && !strings.Contains(entryPoints, "websecure"):
			s.needsHTTP[name] = true
		case s.isEligible(name):
			s.request(s.describeHost(name, meta))
		default:
			s.skip(s.describeHost(name, meta), "it is a wildcard or not a public DNS name")
		}
	}
}

// addGatewayRoute prevents redirects away from a route, because Fairlead's Gateway serves only HTTP.
func (s *hostSelector) addGatewayRoute(route gatewayRoute) {
	for _, name := range route.Spec.Hostnames {
		if s.admit(route.Metadata.Namespace, name) {
			s.needsHTTP[name] = true
		}
	}
}

func (s *hostSelector) skip(target host, cause string) {
	s.notices[target.ingress.UID] = notice{target, "Normal", "CertificateSkipped", target.name + " gets no automatic certificate, because " + cause + "."}
}

func (s *hostSelector) describeHost(name string, meta metadata) host {
	candidate := host{name: name, created: meta.CreationTimestamp}
	candidate.hasIPv6Proxy = meta.Annotations[ipv6ProxyAnnotation] == "true"
	candidate.ingress = reference{"networking.k8s.io/v1", "Ingress", meta.Namespace, meta.Name, meta.UID}
	if _, isTenant := s.tenantDomains[meta.Namespace]; isTenant {
		candidate.tenant = meta.Namespace
	}
	return candidate
}

// request records a hostname. If several Ingresses use it, the first in compareHosts' order counts.
func (s *hostSelector) request(candidate host) {
	if existing, exists := s.requested[candidate.name]; !exists || compareHosts(candidate, existing) < 0 {
		s.requested[candidate.name] = candidate
	}
}

// selectHosts returns the hostnames that get a certificate, and those that exceed a limit on their number.
// A hostname that already has a certificate keeps its place.
func (s *hostSelector) selectHosts() (selected, excess []host) {
	rank := func(candidate host) int {
		if s.hasCertificate(candidate.name) {
			return 0
		}
		return 1
	}
	candidates := slices.SortedFunc(maps.Values(s.requested), func(a, b host) int {
		return cmp.Or(rank(a)-rank(b), compareHosts(a, b))
	})
	counts := map[string]int{}
	for _, candidate := range candidates {
		if covers(s.excluded, candidate.name) {
			s.skip(candidate, "another Ingress has its own certificate for that name, or has opted out")
			continue
		}
		candidate.redirects = !coversAtAnyDepth(s.needsHTTP, candidate.name)
		counts[candidate.tenant]++
		if len(selected) >= maxHosts || (candidate.tenant != "" && counts[candidate.tenant] > maxHostsPerTenant) {
			excess = append(excess, candidate)
			s.notices[candidate.ingress.UID] = notice{candidate, "Warning", tooManyHosts, tooManyHostsDetail}
		} else {
			selected = append(selected, candidate)
		}
	}
	return selected, excess
}

// compareHosts sorts tenants last, and older Ingresses first.
func compareHosts(a, b host) int {
	return cmp.Or(min(len(a.tenant), 1)-min(len(b.tenant), 1), a.created.Compare(b.created), strings.Compare(a.name, b.name))
}

// isEligible reports whether the ACME server can validate a name with HTTP-01. A private CA also accepts private names.
func (s *hostSelector) isEligible(name string) bool {
	_, err := netip.ParseAddr(name)
	isAddress := err == nil
	if isAddress || strings.HasPrefix(name, "*") || !strings.Contains(name, ".") || isWithin(name, localDomains) {
		return false
	}
	_, hasPublicTLD := publicsuffix.PublicSuffix("_" + name[strings.LastIndex(name, "."):])
	return s.hasPrivateCA || (hasPublicTLD && !isWithin(name, reservedDomains)) || hasPublicSecondLevel(name)
}

// hasPublicSecondLevel covers the countries that register only below a second level, such as co.za.
func hasPublicSecondLevel(name string) bool {
	suffix, isICANN := publicsuffix.PublicSuffix(name)
	return isICANN && strings.Contains(suffix, ".") && !isWithin(name, reservedDomains)
}

func hasOwnCertificate(item ingress) bool {
	usesCertManager := slices.ContainsFunc(certManagerAnnotations, func(key string) bool {
		value := item.Metadata.Annotations[key]
		return value != "" && value != "false"
	})
	return usesCertManager || slices.ContainsFunc(item.Spec.TLS, func(entry ingressTLS) bool { return entry.SecretName != "" })
}

func isWithin(name string, domains []string) bool {
	return slices.ContainsFunc(domains, func(domain string) bool {
		return domain != "" && strings.HasSuffix("."+name, "."+domain)
	})
}

// coversAtAnyDepth is like covers, but a wildcard matches several labels, as in the Gateway API.
func coversAtAnyDepth(names map[string]bool, name string) bool {
	for parent, hasParent := name, true; hasParent; _, parent, hasParent = strings.Cut(parent, ".") {
		if parent != name && names["*."+parent] {
			return true
		}
	}
	return names[name]
}

// covers reports whether a set has a name, or the wildcard that matches it.
func covers(names map[string]bool, name string) bool {
	_, parent, _ := strings.Cut(name, ".")
	return names[name] || names["*."+parent]
}
