package main

import (
	"errors"
	"net/http"
	"os"
	"regexp"

	"github.com/distribution/distribution/v3/registry/auth"
)

// This environment variable names the repository that clients without a certificate can pull from by digest. If it is
// not set, every client needs a certificate.
const openRepository = "FAIRLEAD_OPEN_REPOSITORY"

const accessControllerName = "anonymous-pulls"

// byDigest matches manifests and blobs by digest. Tags, tag lists and the catalog would reveal the registry's content.
var byDigest = regexp.MustCompile(`^/v2/.+/(manifests|blobs)/sha256:[0-9a-f]{64}$`)

// allowAnonymousPulls lets a joining server pull the agent's image before it has a certificate.
//
// The configuration file still requires client certificates, so that a registry without this code serves no anonymous
// client.
func allowAnonymousPulls() error {
	repository := os.Getenv(openRepository)
	if repository == "" {
		return nil
	}
	err := auth.Register(accessControllerName, func(map[string]any) (auth.AccessController, error) {
		return anonymousPulls{repository}, nil
	})
	if err != nil {
		return err
	}
	// Distribution overrides single settings with environment variables (docs/content/about/configuration.md, v3.1.2).
	return errors.Join(
		os.Setenv("REGISTRY_AUTH", accessControllerName),
		os.Setenv("REGISTRY_HTTP_TLS_CLIENTAUTH", "verify-client-cert-if-given"),
	)
}

type anonymousPulls struct{ repository string }

// Authorized allows everything for a client with a verified certificate. Other clients can only pull from the open
// repository.
func (a anonymousPulls) Authorized(r *http.Request, requested ...auth.Access) (*auth.Grant, error) {
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		return &auth.Grant{}, nil
	}
	if r.URL.Path == "/v2/" { // Docker first checks this path to detect a registry
		return &auth.Grant{}, nil
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead || !byDigest.MatchString(r.URL.Path) || len(requested) == 0 {
		return nil, noCertificate{}
	}
	for _, access := range requested {
		if access.Type != "repository" || access.Name != a.repository || access.Action != "pull" {
			return nil, noCertificate{}
		}
	}
	return &auth.Grant{}, nil
}

// noCertificate results in a 401 response without a challenge, because a certificate is the only way to authenticate.
type noCertificate struct{}

func (noCertificate) Error() string { return "a client certificate from the fleet's CA is required" }

func (noCertificate) SetHeaders(*http.Request, http.ResponseWriter) {}
