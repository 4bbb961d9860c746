package auth

import (
	"context"
	"errors"
	"net/http"

	"github.com/traefik/traefik/v3/pkg/config/dynamic"
)

// The Go module proxy does not serve the required version of Traefik's go-http-auth fork, and an older version is not
// safe for checking passwords. A route with either middleware serves no requests.
var errOmitted = errors.New("Fairlead's build of Traefik has no BasicAuth or DigestAuth: use the upstream Traefik image")

func NewBasic(context.Context, http.Handler, dynamic.BasicAuth, string) (http.Handler, error) {
	return nil, errOmitted
}

func NewDigest(context.Context, http.Handler, dynamic.DigestAuth, string) (http.Handler, error) {
	return nil, errOmitted
}
