package main

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/distribution/reference"
)

// The agent writes these files. fairlead_wire/protocol/pod_runtimes.py has the same paths.
const (
	pullSourcesFile = "/opt/fairlead-containerd/pull-sources.json" // see fairlead_agent/pod_runtime/pull_sources.py
	preferredHosts  = "/opt/fairlead-containerd/preferred-hosts"
	sourcesMarker   = "/opt/fairlead-containerd/hosts/fairlead.invalid/hosts.toml"
)

// Anyone could publish Fairlead's own images on Docker Hub.
const ownImagePrefix = "docker.io/fairlead/"

// Only the fleet has the images of tenants. fairlead_wire/images/tenant_names.py has the same domain.
const tenantHostSuffix = ".fairlead.internal"

// pullSources lists the places that can have an image, other than the registry in its name.
type pullSources struct {
	FleetRegistries []string              `json:"fleet_registries"`
	FleetImages     map[string]fleetImage `json:"fleet_images"` // by full image name
	Mirrors         map[string][]mirror   `json:"mirrors"`      // by registry
}

// fleetImage has no digest and no ID if the image was deleted, or exists only for other platforms.
type fleetImage struct {
	Digest     string
	ID         string   `json:"image_id"`
	IsPublic   bool     `json:"is_public"`  // a bundle's copy of a public image
	IsDeleted  bool     `json:"is_deleted"` // a tenant's tag that was deleted on purpose
	Registries []string // replaces FleetRegistries, if set
}

type mirror struct {
	Prefix string // HOST[:PORT][/PATH]
	Login  *login
}

// login has credentials that containerd sends only to the URL `Server` and its token service.
type login struct{ Server, Username, Password string }

// candidate is an image's name in one registry. The original is the pod's name, and gets the pod's credentials.
type candidate struct {
	name       string
	login      *login
	isOriginal bool
}

func (c candidate) host() string {
	host, _, _ := strings.Cut(c.name, "/")
	return host
}

// readPullSources returns no sources if the agent is too old to write the file. Such an agent deletes the marker
// after a rollback. The files that it does not update are then deleted too.
func readPullSources() (sources pullSources, err error) {
	if _, err := os.Stat(sourcesMarker); errors.Is(err, fs.ErrNotExist) {
		return sources, errors.Join(os.RemoveAll(pullSourcesFile), os.RemoveAll(preferredHosts))
	}
	content, err := os.ReadFile(pullSourcesFile)
	if errors.Is(err, fs.ErrNotExist) {
		return sources, nil
	}
	if err != nil {
		return sources, err
	}
	return sources, json.Unmarshal(content, &sources)
}

// findPushedID returns the ID of the image that a user has pushed under a tag for this platform, or "".
func (s pullSources) findPushedID(image reference.Named) string {
	if isOwnImage(image) {
		return ""
	}
	if found := s.FleetImages[image.String()]; !found.IsPublic {
		return found.ID
	}
	return ""
}

func isOwnImage(image reference.Named) bool {
	return strings.HasPrefix(image.Name(), ownImagePrefix)
}

func isTenantImage(name string) bool {
	host, _, _ := strings.Cut(name, "/")
	return strings.HasSuffix(strings.ToLower(host), tenantHostSuffix)
}

// hasImage returns whether the fleet lists an image ID under a name. The fleet's registry and its seeds also serve a
// tenant's image under their address.
func (s pullSources) hasImage(image reference.Named, id string) bool {
	_, path, _ := strings.Cut(image.String(), "/")
	if stripped, err := reference.ParseDockerRef(path); err == nil && isTenantImage(path) {
		image = stripped
	}
	found, _ := s.findFleetImage(image)
	return found.ID == id
}

// listCandidates returns the names to try, in order. The fleet's have a digest, so a seed cannot substitute an image.
func (s pullSources) listCandidates(image reference.Named) (candidates []candidate) {
	inFleet, isListed := s.findFleetImage(image)
	if inFleet.Digest != "" {
		registries := s.FleetRegistries
		if inFleet.Registries != nil {
			registries = inFleet.Registries
		}
		for _, registry := range registries {
			candidates = append(candidates, candidate{name: registry + "/" + image.Name() + "@" + inFleet.Digest})
		}
	}
	_, isPinned := image.(reference.Digested)
	isPushedTag := isListed && !inFleet.IsPublic && !isPinned
	if isPushedTag || isOwnImage(image) || isTenantImage(image.Name()) {
		return candidates
	}
	registry, path, _ := strings.Cut(image.String(), "/")
	for _, mirror := range s.Mirrors[registry] {
		candidates = append(candidates, candidate{name: mirror.Prefix + "/" + path, login: mirror.Login})
	}
	return append(candidates, candidate{name: image.String(), isOriginal: true})
}

func (s pullSources) findFleetImage(image reference.Named) (fleetImage, bool) {
	pinned, isPinned := image.(reference.Digested)
	if !isPinned {
		found, isListed := s.FleetImages[image.String()]
		return found, isListed
	}
	for name, found := range s.FleetImages {
		if found.Digest == pinned.Digest().String() && strings.HasPrefix(name, image.Name()+":") {
			return found, true
		}
	}
	return fleetImage{}, false
}

func (s pullSources) findByID(id string) (fleetImage, bool) {
	for _, found := range s.FleetImages {
		if found.ID == id {
			return found, true
		}
	}
	return fleetImage{}, false
}
