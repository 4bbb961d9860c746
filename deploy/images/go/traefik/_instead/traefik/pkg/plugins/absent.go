package plugins

import (
	"context"
	"errors"
	"net/http"

	"github.com/traefik/traefik/v3/pkg/provider"
)

var errOmitted = errors.New("Fairlead's build of Traefik does not support plugins: use the upstream Traefik image")

type Constructor func(context.Context, http.Handler) (http.Handler, error)

// Builder is a stub that replaces the Go and WebAssembly interpreters.
type Builder struct{}

func NewBuilder(_ *Manager, fetched map[string]Descriptor, local map[string]LocalDescriptor, _ string) (*Builder, error) {
	if len(fetched)+len(local) > 0 {
		return nil, errOmitted
	}
	return &Builder{}, nil
}

func (*Builder) Build(string, map[string]any, string) (Constructor, error) {
	return nil, errOmitted
}

func (*Builder) BuildProvider(string, map[string]any) (provider.Provider, error) {
	return nil, errOmitted
}
