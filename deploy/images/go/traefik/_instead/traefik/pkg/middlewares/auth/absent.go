package auth

import (
	"context"
	"errors"
	"net/http"

	"github.com/traefik/traefik/v3/pkg/config/dynamic"
)

// Traefik's fork of go-http-auth is not served in the version that it wants, and passwords are not for an older one.
// A route with either middleware serves nobody.
var errLeftOut = errors.New("Fairlead's build of Traefik has no BasicAuth or DigestAuth: use Traefik's own image")

func NewBasic(context.Context, http.Handler, dynamic.BasicAuth, string) (http.Handler, error) {
	return nil, errLeftOut
}

func NewDigest(context.Context, http.Handler, dynamic.DigestAuth, string) (http.Handler, error) {
	return nil, errLeftOut
}
