// Package dns is a stub without the DNS providers of lego, most of which import a cloud SDK.
package dns

import (
	"fmt"

	"github.com/go-acme/lego/v5/challenge"
)

func NewDNSChallengeProviderByName(name string) (challenge.Provider, error) {
	return nil, fmt.Errorf("Fairlead's build of Traefik has no DNS provider %q: use the upstream Traefik image", name)
}
