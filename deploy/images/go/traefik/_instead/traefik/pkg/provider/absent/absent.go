// Package absent is what the providers that were left out have become: each says so when it is configured.
package absent

import (
	"errors"

	"github.com/traefik/traefik/v3/pkg/config/dynamic"
	"github.com/traefik/traefik/v3/pkg/safe"
)

var errLeftOut = errors.New("Fairlead's build of Traefik lacks this provider: use Traefik's own image")

type Provider struct{}

func (p *Provider) Init() error { return errLeftOut }

func (p *Provider) Provide(chan<- dynamic.Message, *safe.Pool) error { return errLeftOut }

func (p *Provider) BuildProviders() []*Provider { return []*Provider{p} }
