package main

import (
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"time"
)

// fairlead_wire/images/registry_config.py has the same environment variables, and describes their formats.
const (
	nodesSocket = "FAIRLEAD_NODES_SOCKET"
	nodesFile   = "FAIRLEAD_NODES_FILE"
)

const controllerTimeout = 30 * time.Second

// nodeLookup returns whether a node ID is enrolled in the fleet. After an error, the request is refused.
type nodeLookup func(id string) (bool, error)

// chooseNodeLookup returns nil if the environment names no source of nodes.
//
// The controller's registry queries the controller, so an enrollment or a removal takes effect when it is stored. A seed
// reads a file, because it must also work while the controller or its own agent is down.
func chooseNodeLookup() nodeLookup {
	if address := os.Getenv(nodesSocket); address != "" {
		return func(id string) (bool, error) { return queryController(address, id) }
	}
	if name := os.Getenv(nodesFile); name != "" {
		return func(id string) (bool, error) {
			content, err := os.ReadFile(name)
			return slices.Contains(strings.Fields(string(content)), id), err
		}
	}
	return nil
}

func queryController(address, id string) (bool, error) {
	connection, err := net.DialTimeout("unix", address, controllerTimeout)
	if err != nil {
		return false, err
	}
	defer connection.Close()
	if err := connection.SetDeadline(time.Now().Add(controllerTimeout)); err != nil {
		return false, err
	}
	if _, err := fmt.Fprintln(connection, id); err != nil {
		return false, err
	}
	response, err := io.ReadAll(connection)
	return string(response) == "enrolled", err
}
