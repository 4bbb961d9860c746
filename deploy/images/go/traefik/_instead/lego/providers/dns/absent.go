// Package dns stands in for lego's DNS providers, most of which bring the library of a cloud.
package dns

import (
	"fmt"

	"github.com/go-acme/lego/v5/challenge"
)

func NewDNSChallengeProviderByName(name string) (challenge.Provider, error) {
	return nil, fmt.Errorf("Fairlead's build of Traefik has no DNS provider %q: use Traefik's own image", name)
}
