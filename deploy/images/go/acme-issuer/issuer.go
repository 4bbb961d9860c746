package main

// The issuer works in passes. Each pass reads the cluster, updates the issuer's Ingresses, and then checks and orders a
// batch of hostnames concurrently. A goroutine changes only its own hostname's entry. The order log has a lock.
//
// Everything that protects a rate limit is stored before the order is placed, with the resource version that was read.
// A restart therefore resets no backoff, and two pods never order the same certificate. The rest is only in memory.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-acme/lego/v5/acme"
)

const (
	ordersConfigMap = "orders"
	ordersKey       = "orders.json"
	ingressesPath   = "/apis/networking.k8s.io/v1/ingresses"

	batchSize   = 8
	tenantShare = 2
	// overlapDelay stops an old pod with another directory from replacing the certificates of its successor.
	overlapDelay    = 10 * time.Minute
	minPassInterval = time.Second
	maxPassInterval = time.Minute
	// routeDelay is the time that Traefik needs for a changed Ingress. It applies changes at most every 2 seconds.
	routeDelay       = 3 * time.Second
	eventInterval    = 45 * time.Minute // Events expire after an hour
	maxEventsPerPass = 20
)

// entry is everything that the issuer knows about a selected hostname.
type entry struct {
	host
	record *record

	nextWork time.Time
	isDue    bool
	problem  problem
	// failingSince is the start of the self-check's current result, or the time of the latest order after that.
	failingSince time.Time
	lastCheck    string
	ipv6Warning  string

	window          acme.Window
	nextWindowFetch time.Time
	mismatches      int

	lastEvent   problem
	lastEventAt time.Time
}

type issuer struct {
	config    settings
	api       *apiClient
	authority *authority
	account   atomic.Pointer[account]
	lastPass  atomic.Pointer[time.Time]
	started   time.Time
	entries   map[string]*entry
	// noticed has the message of each recorded notice, by the UID of its Ingress.
	noticed map[string]string

	isDualStack bool
	lookUp      func(ctx context.Context, network, name string) ([]netip.Addr, error)

	ordersLock sync.Mutex
	orders     orderLog
	ordersMeta metadata
}

// snapshot is the state of the cluster at the start of a pass.
type snapshot struct {
	selected, excess []host
	notices          map[string]notice
	records          map[string]*record
	ingresses        map[string]ingress
	status           configMap
}

func newIssuer(config settings, api *apiClient, server *authority) *issuer {
	result := &issuer{config: config, api: api, authority: server, started: time.Now()}
	result.isDualStack = hasIPv6Address()
	result.lookUp = net.DefaultResolver.LookupNetIP
	result.lastPass.Store(new(time.Now()))
	return result
}

func (i *issuer) path(resource string) string {
	return fmt.Sprintf("/api/v1/namespaces/%s/%s", i.config.namespace, resource)
}

// run repeats passes until ctx is canceled. A large cluster gets longer pauses, to limit the API server's load.
func (i *issuer) run(ctx context.Context) {
	changed := make(chan struct{}, 1)
	go i.api.watch(ctx, ingressesPath, changed)
	go i.api.watch(ctx, i.path("secrets"), changed)
	for ctx.Err() == nil {
		started := time.Now()
		cluster, err := i.read(ctx)
		pause := min(max(minPassInterval, 5*time.Since(started)), maxPassInterval)
		if err == nil {
			// A terminating pod completes its orders. Its replacement responds to their challenges.
			err = i.runPass(context.WithoutCancel(ctx), cluster)
		}
		if err != nil {
			log.Print(err)
			sleep(ctx, 3*time.Second)
			continue
		}
		i.lastPass.Store(new(time.Now()))
		sleep(ctx, pause)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(i.findIdleTime()):
		}
	}
}

func (i *issuer) findIdleTime() time.Duration {
	idle := maxPassInterval
	for _, item := range i.entries {
		idle = min(idle, time.Until(item.nextWork))
	}
	return idle
}

// read fails unless every list is complete, because a missing hostname would lose its Ingress.
func (i *issuer) read(ctx context.Context) (*snapshot, error) {
	cluster := &snapshot{records: map[string]*record{}, ingresses: map[string]ingress{}}
	selector := newHostSelector(i.config.caFile != "", func(name string) bool {
		return cluster.records[name] != nil && cluster.records[name].certificate != nil
	})
	err := forEach(ctx, i.api, "/api/v1/namespaces", func(item struct{ Metadata metadata }) { selector.addNamespace(item.Metadata) })
	if err != nil {
		return nil, err
	}
	secretErr := forEach(ctx, i.api, i.path("secrets"), func(item secret) {
		if parsed := parseRecord(item); parsed != nil {
			cluster.records[item.Metadata.Name] = parsed
		}
	})
	ingressErr := forEach(ctx, i.api, ingressesPath, func(item ingress) {
		if item.Metadata.Namespace == i.config.namespace {
			cluster.ingresses[item.Metadata.Name] = item
		} else {
			selector.addIngress(item)
		}
	})
	statusErr := i.api.call(ctx, http.MethodGet, i.path("configmaps/"+statusConfigMap), nil, &cluster.status)
	owner, accountErr := ensureAccount(ctx, i.api, i.path("secrets"))
	if err := errors.Join(ingressErr, secretErr, statusErr, accountErr, i.readGatewayRoutes(ctx, selector), i.readOrders(ctx)); err != nil {
		return nil, err
	}
	i.account.Store(owner)
	cluster.selected, cluster.excess = selector.selectHosts()
	cluster.notices = selector.notices
	return cluster, nil
}

func (i *issuer) readGatewayRoutes(ctx context.Context, selector *hostSelector) error {
	for _, resource := range []string{"httproutes", "grpcroutes"} {
		err := forEach(ctx, i.api, "/apis/gateway.networking.k8s.io/v1/"+resource, selector.addGatewayRoute)
		if err != nil && !isNotFound(err) {
			return err
		}
	}
	return nil
}

// readOrders loads the order log. Another directory has its own rate limits, so its log is discarded.
func (i *issuer) readOrders(ctx context.Context) error {
	var stored configMap
	if err := i.api.call(ctx, http.MethodGet, i.path("configmaps/"+ordersConfigMap), nil, &stored); err != nil && !isNotFound(err) {
		return err
	}
	i.ordersMeta = metadata{Name: ordersConfigMap, ResourceVersion: stored.Metadata.ResourceVersion}
	i.orders = orderLog{}
	if json.Unmarshal([]byte(stored.Data[ordersKey]), &i.orders) != nil || i.orders.Directory != i.config.directory {
		i.orders = orderLog{Directory: i.config.directory}
	}
	return nil
}

// saveOrders requires ordersLock.
func (i *issuer) saveOrders(ctx context.Context) error {
	encoded, err := json.Marshal(i.orders)
	if err != nil {
		return err
	}
	return i.api.save(ctx, i.path("configmaps"), &i.ordersMeta, configMap{i.ordersMeta, map[string]string{ordersKey: string(encoded)}})
}

func (i *issuer) runPass(ctx context.Context, cluster *snapshot) error {
	i.updateEntries(cluster, time.Now())
	failures := i.saveRoutes(ctx, cluster)
	for name, err := range failures {
		log.Printf("cannot update route %s: %v", name, err)
	}
	var workers sync.WaitGroup
	for _, item := range i.pickBatch(time.Now()) {
		workers.Go(func() {
			i.checkIPv6Records(ctx, item)
			if item.isDue {
				i.tryOrder(ctx, item)
			} else {
				i.inspectCertificate(ctx, item)
			}
		})
	}
	workers.Wait()
	for name, stored := range cluster.records {
		if i.entries[name] == nil && isObsolete(stored, time.Now()) {
			if err := i.api.remove(ctx, i.path("secrets"), stored.meta); err != nil {
				log.Printf("cannot delete Secret %s: %v", name, err)
			}
		}
	}
	i.recordNotices(ctx, cluster.notices)
	return i.publishProblems(ctx, cluster, failures)
}

// updateEntries combines the snapshot with the state in memory, and decides which hostnames need an order.
func (i *issuer) updateEntries(cluster *snapshot, now time.Time) {
	entries := make(map[string]*entry, len(cluster.selected))
	for _, target := range cluster.selected {
		stored := cluster.records[target.name]
		if stored == nil {
			stored = newRecord(target.name)
		}
		if stored.Failure != nil && stored.Failure.isOutdated(i.started, now) {
			stored.Failure = nil
		}
		item := i.entries[target.name]
		if item == nil || !item.record.Issued.Equal(stored.Issued) {
			renewed := &entry{nextWork: now.Add(routeDelay)}
			if item != nil {
				renewed.ipv6Warning = item.ipv6Warning
			}
			item = renewed
		}
		if stored.skipsBackoff && item.record != nil && !item.record.skipsBackoff {
			item.nextWork = now
		}
		item.host, item.record = target, stored
		isDue := !i.findOrderTime(item).After(now)
		if isDue != item.isDue {
			item.isDue, item.nextWork, item.problem = isDue, now.Add(routeDelay), problem{}
		}
		entries[target.name] = item
	}
	if i.entries == nil {
		restoreProblems(entries, cluster.status)
	}
	i.entries = entries
}

// restoreProblems keeps an earlier pod's problems until they are checked again, so that a restart resolves no alert.
func restoreProblems(entries map[string]*entry, status configMap) {
	var previous report
	_ = json.Unmarshal([]byte(status.Data[reportKey]), &previous) // a new cluster has no report
	for _, found := range previous.Problems {
		if item := entries[found.Host]; item != nil && found.Reason == noIPv6 {
			item.ipv6Warning = found.Detail
		} else if item != nil {
			item.problem = problem{Reason: found.Reason, Detail: found.Detail, Retry: found.Retry}
			if found.Reason == notServed {
				item.mismatches = minMismatches
			}
		}
	}
}

func (i *issuer) findOrderTime(item *entry) time.Time {
	if stored := item.record; stored.certificate != nil && stored.Directory != i.config.directory && stored.Issued.After(i.started) {
		return stored.Issued.Add(overlapDelay)
	}
	return findRenewalTime(item.record, i.config.directory, item.window)
}

// recordNotices records an Event for each Ingress that is skipped for a new reason.
func (i *issuer) recordNotices(ctx context.Context, notices map[string]notice) {
	noticed := make(map[string]string, len(notices))
	events := 0
	for uid, item := range notices {
		if i.noticed[uid] != item.message {
			if events++; events > maxEventsPerPass {
				continue
			}
			recordEvent(ctx, i.api, item.host, item.kind, item.reason, item.message)
		}
		noticed[uid] = item.message
	}
	i.noticed = noticed
}

// saveRoutes updates the issuer's Ingresses and redirects, and returns the errors by Ingress name.
func (i *issuer) saveRoutes(ctx context.Context, cluster *snapshot) map[string]error {
	ingresses, redirected := i.buildRoutes(cluster)
	failures := syncIngresses(ctx, i.api, cluster.status.Metadata, cluster.ingresses, ingresses)
	if i.config.redirectConfigMap == "" {
		return failures
	}
	if err := saveRedirects(ctx, i.api, i.config, redirected); err != nil {
		for _, name := range redirected {
			failures[formatIngressName(name)] = err
		}
	}
	return failures
}

// buildRoutes returns the issuer's Ingresses, and the hostnames that the ConfigMap redirects.
func (i *issuer) buildRoutes(cluster *snapshot) (ingresses []ingress, redirected []string) {
	var due []string
	for _, target := range cluster.selected {
		item := i.entries[target.name]
		if item.isDue {
			due = append(due, target.name)
		}
		// An expired certificate keeps its redirect, so that a failed renewal never exposes a site's cookies.
		switch {
		case item.record.certificate == nil:
		case !target.redirects:
			ingresses = append(ingresses, buildCertificateIngress(target.name, ""))
		case i.config.redirectConfigMap != "":
			ingresses = append(ingresses, buildCertificateIngress(target.name, ""))
			redirected = append(redirected, target.name)
		default:
			ingresses = append(ingresses, buildCertificateIngress(target.name, i.config.redirectMiddleware))
		}
	}
	if len(due) > 0 {
		slices.Sort(due)
		ingresses = append(ingresses, buildChallengesIngress(due))
	}
	return ingresses, redirected
}

// pickBatch returns the hostnames that have waited longest, so that slow ones cannot starve others.
// A tenant's further hostnames get only the slots that remain. Inspections are quick and have their own, larger share.
func (i *issuer) pickBatch(now time.Time) []*entry {
	var due, valid []*entry
	for _, item := range i.entries {
		switch {
		case item.nextWork.After(now):
		case item.isDue:
			due = append(due, item)
		default:
			valid = append(valid, item)
		}
	}
	pickOldest := func(items []*entry, count int) []*entry {
		slices.SortFunc(items, func(a, b *entry) int { return a.nextWork.Compare(b.nextWork) })
		var first, rest []*entry
		counts := map[string]int{}
		for _, item := range items {
			if counts[item.tenant]++; item.tenant == "" || counts[item.tenant] <= tenantShare {
				first = append(first, item)
			} else {
				rest = append(rest, item)
			}
		}
		return append(first, rest...)[:min(len(items), count)]
	}
	return slices.Concat(pickOldest(due, batchSize), pickOldest(valid, 4*batchSize))
}

// publishProblems updates the report and records Events. failures are the errors of the issuer's routes.
func (i *issuer) publishProblems(ctx context.Context, cluster *snapshot, failures map[string]error) error {
	var problems []problem
	add := func(target host, found problem) {
		found.Host, found.isTenant = target.name, target.tenant != ""
		found.Ingress = target.ingress.Namespace + "/" + target.ingress.Name
		problems = append(problems, found)
	}
	events := 0
	for _, item := range i.entries {
		found := item.problem
		err := failures[formatIngressName(item.name)]
		if item.isDue && err == nil {
			err = failures[challengesIngress]
		}
		if err != nil {
			found = problem{Reason: notSaved, Detail: toSentence("The issuer cannot save its route: " + err.Error())}
		}
		if !item.hasIPv6Proxy {
			found = addIPv6Warning(found, item.ipv6Warning)
		}
		if found.Reason == "" {
			continue
		}
		isNew := found.Reason != item.lastEvent.Reason || time.Since(item.lastEventAt) > eventInterval
		if isNew && events < maxEventsPerPass {
			recordEvent(ctx, i.api, item.host, "Warning", found.Reason, found.Detail)
			item.lastEvent, item.lastEventAt = found, time.Now()
			events++
		}
		if item.isDue && item.record.certificate != nil && found.Reason != noIPv6 {
			if item.record.Directory == i.config.directory && !isExpiringSoon(item.record, time.Now()) {
				continue
			}
			found.Expires = item.record.certificate.notAfter.Unix()
		}
		add(item.host, found)
	}
	for _, target := range cluster.excess {
		add(target, problem{Reason: tooManyHosts, Detail: tooManyHostsDetail})
	}
	encoded := encodeReport(problems)
	if cluster.status.Data[reportKey] == encoded {
		return nil
	}
	patch := map[string]any{"data": map[string]string{reportKey: encoded}}
	return i.api.call(ctx, http.MethodPatch, i.path("configmaps/"+statusConfigMap), patch, nil)
}
