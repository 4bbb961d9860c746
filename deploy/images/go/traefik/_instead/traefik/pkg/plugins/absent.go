package plugins

import (
	"context"
	"errors"
	"net/http"

	"github.com/traefik/traefik/v3/pkg/provider"
)

var errLeftOut = errors.New("Fairlead's build of Traefik runs no plugins: use Traefik's own image")

type Constructor func(context.Context, http.Handler) (http.Handler, error)

// Builder stands in for the interpreters of Go and WebAssembly.
type Builder struct{}

func NewBuilder(_ *Manager, fetched map[string]Descriptor, local map[string]LocalDescriptor) (*Builder, error) {
	if len(fetched)+len(local) > 0 {
		return nil, errLeftOut
	}
	return &Builder{}, nil
}

func (*Builder) Build(string, map[string]any, string) (Constructor, error) {
	return nil, errLeftOut
}

func (*Builder) BuildProvider(string, map[string]any) (provider.Provider, error) {
	return nil, errLeftOut
}
