// Package absent is the stub for all omitted providers. It returns an error if such a provider is configured.
package absent

import (
	"errors"

	"github.com/traefik/traefik/v3/pkg/config/dynamic"
	"github.com/traefik/traefik/v3/pkg/safe"
)

var errOmitted = errors.New("Fairlead's build of Traefik does not include this provider: use the upstream Traefik image")

type Provider struct{}

func (p *Provider) Init() error { return errOmitted }

func (p *Provider) Provide(chan<- dynamic.Message, *safe.Pool) error { return errOmitted }

func (p *Provider) BuildProviders() []*Provider { return []*Provider{p} }
