// This program is the CNCF registry with only the features that Fairlead configures: filesystem and in-memory storage,
// and a pull-through cache that authenticates to its upstream with a client certificate.
//
// The upstream program also has cloud storage drivers. They are unused here and make up three quarters of the packages
// to compile.
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/distribution/distribution/v3/registry"
	_ "github.com/distribution/distribution/v3/registry/auth/htpasswd"
	_ "github.com/distribution/distribution/v3/registry/proxy"
	_ "github.com/distribution/distribution/v3/registry/storage/driver/filesystem"
	_ "github.com/distribution/distribution/v3/registry/storage/driver/inmemory"
)

func main() {
	if err := errors.Join(configureUpstreamTLS(), restrictAccess()); err != nil {
		fmt.Fprintln(os.Stderr, "registry:", err)
		os.Exit(1)
	}
	if err := registry.RootCmd.Execute(); err != nil {
		os.Exit(1)
	}
}
