package main

import (
	"errors"
	"net/http"
	"os"
	"regexp"
	"slices"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry"
	"github.com/distribution/distribution/v3/registry/auth"
)

// This environment variable names the repository that any client can pull from by digest. If it is not set, every
// client needs a certificate.
const openRepository = "FAIRLEAD_OPEN_REPOSITORY"

const accessControllerName = "fleet-nodes"

// The subject of a node's certificate has this organization, and the node's ID as its common name.
const nodeRole = "agent"

// This path returns 200 only if the registry refuses removed nodes. Other programs return 404.
const nodeCheckPath = "/fairlead/checks-nodes"

// byDigest matches manifests and blobs by digest. Tags, tag lists and the catalog would reveal the registry's content.
var byDigest = regexp.MustCompile(`^/v2/.+/(manifests|blobs)/sha256:[0-9a-f]{64}$`)

// restrictAccess makes a fleet's registry or seed serve only nodes. The fleet's CA also signs the certificates of users.
//
// An agent of 0.5.0 provides no list of nodes. Its seed is recognized by the upstream's CA, and checks only the role.
func restrictAccess() error {
	access := nodeAccess{os.Getenv(openRepository), chooseNodeLookup()}
	if access.repository == "" && access.isEnrolled == nil && os.Getenv(upstreamCA) == "" {
		return nil // not part of a fleet, such as the lab's stand-in for docker.io
	}
	if access.isEnrolled != nil {
		registry.RegisterHandler(serveNodeCheckPath)
	}
	// Distribution overrides single settings with environment variables (docs/content/about/configuration.md, v3.1.2).
	err := errors.Join(
		auth.Register(accessControllerName, func(map[string]any) (auth.AccessController, error) { return access, nil }),
		os.Setenv("REGISTRY_AUTH", accessControllerName),
	)
	if err != nil || access.repository == "" {
		return err
	}
	// A joining server pulls the agent's image before it has a certificate. The configuration file still requires client
	// certificates, so that a registry without this code serves no anonymous client.
	return os.Setenv("REGISTRY_HTTP_TLS_CLIENTAUTH", "verify-client-cert-if-given")
}

func serveNodeCheckPath(_ *configuration.Configuration, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != nodeCheckPath {
			next.ServeHTTP(w, r)
		}
	})
}

type nodeAccess struct {
	repository string
	isEnrolled nodeLookup
}

// Authorized allows everything for an enrolled node. It runs for each request, so a removal also affects open
// connections.
//
// Every other client can only pull from the open repository. This includes a removed node, because Docker still presents
// the old certificate when the server joins again.
func (a nodeAccess) Authorized(r *http.Request, requested ...auth.Access) (*auth.Grant, error) {
	if a.isOpen(r, requested) {
		return &auth.Grant{}, nil
	}
	isNode, err := a.isNode(r)
	if err != nil {
		return nil, err
	}
	if !isNode {
		return nil, notNode{}
	}
	return &auth.Grant{}, nil
}

func (a nodeAccess) isNode(r *http.Request) (bool, error) {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return false, nil
	}
	subject := r.TLS.VerifiedChains[0][0].Subject
	if !slices.Equal(subject.Organization, []string{nodeRole}) {
		return false, nil
	}
	if a.isEnrolled == nil {
		return true, nil
	}
	return a.isEnrolled(subject.CommonName)
}

func (a nodeAccess) isOpen(r *http.Request, requested []auth.Access) bool {
	if a.repository == "" {
		return false
	}
	if r.URL.Path == "/v2/" { // Docker first checks this path to detect a registry
		return true
	}
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	if !isRead || !byDigest.MatchString(r.URL.Path) || len(requested) == 0 {
		return false
	}
	for _, access := range requested {
		if access.Type != "repository" || access.Name != a.repository || access.Action != "pull" {
			return false
		}
	}
	return true
}

// notNode results in a 401 response without a challenge, because a certificate is the only way to authenticate.
type notNode struct{}

func (notNode) Error() string { return "the client certificate of an enrolled node is required" }

func (notNode) SetHeaders(*http.Request, http.ResponseWriter) {}
