package main

// Each source gets its own pull request, and the result is tagged with the pod's image name. containerd's own mirror
// support (hosts.toml) does not fit: it sends the registry's credentials to its mirrors, and a mirror's "not found"
// hides the registry's error.

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/url"
	"strings"
	"time"

	"github.com/distribution/reference"
)

var (
	errOwnImage = errors.New("Fairlead images are never pulled from a public registry. " +
		"Check `fairlead images ls`, and run `fairlead bundle import FILE` if the image is missing")
	errPushedImage = errors.New("The fleet registry did not provide this image, and no other registry may replace it. " +
		"Check that the controller is running, and that `fairlead images ls` lists the image for this node's platform")
	errPrivateLayers = errors.New("This image refers to layers of another image, which may be private to a tenant. " +
		"To run a tenant's image, use the name that `fairlead images ls` lists")
)

// pull handles a PullImageRequest.
func (s imageService) pull(ctx context.Context, request []byte) reply {
	image, err := reference.ParseDockerRef(decodeImage(request))
	if err != nil {
		return s.next.call(ctx, pullImageMethod, request)
	}
	sources, err := readPullSources()
	if err != nil {
		return replyWithError(fmt.Errorf("cannot read %s: %w", pullSourcesFile, err))
	}
	wanted, _ := sources.findFleetImage(image)
	if wanted.ID == "" && isTenantImage(image.Name()) {
		// A restored controller may not know the image. With `imagePullPolicy: Always`, each restart is a pull.
		if wanted.ID, err = s.docker.containerd.findID(ctx, image.String()); err != nil {
			return replyWithError(err)
		}
	}
	id := wanted.ID
	if !s.tagLocalImage(ctx, image.String(), wanted) {
		response := s.download(ctx, request, image, sources)
		if response.status != statusOK {
			return response
		}
		id = decodePulledID(response.body)
	}
	if err := s.checkAccess(ctx, image, id, sources); err != nil {
		return replyWithError(err) // containerd keeps the name, which `status` reports as missing.
	}
	if strings.Contains(image.Name(), tenantHostSuffix) {
		if err := s.private.record(ctx, id); err != nil {
			return replyWithError(err)
		}
		if err := s.private.deleteUnusedRecords(ctx); err != nil {
			log.Print(err)
		}
	}
	pulled, isInFleet := sources.findByID(id)
	if err := s.docker.recordPull(ctx, image.String(), id, pulled.Digest); err != nil {
		return replyWithError(err)
	}
	if isInFleet || isTenantImage(image.Name()) {
		// The kubelet records a pull under the returned reference. If ImageStatus later returns the same text, the
		// kubelet requires the recorded name and credentials (MustAttemptImagePull), so any pod could lock add-ons out
		// of their images. The fleet's images need no credentials, and containerd accepts an ID without its prefix.
		id = strings.TrimPrefix(id, "sha256:")
	}
	return reply{body: encodePulledID(id), status: statusOK}
}

// tagLocalImage returns whether the node already has the fleet's image, which is then available as `name`.
func (s imageService) tagLocalImage(ctx context.Context, name string, image fleetImage) bool {
	if image.ID == "" {
		return false
	}
	if _, dockerID, _ := findInDocker(ctx, name); dockerID == image.ID || dockerID == image.Digest {
		if err := s.docker.copyIfChanged(ctx, name); err != nil {
			log.Print(err)
		}
	}
	if !s.docker.containerd.isComplete(ctx, image.ID) {
		return false
	}
	err := s.docker.containerd.tag(ctx, image.ID, name, image.ID)
	if err != nil {
		log.Print(err)
	}
	return err == nil
}

// download tries each source. An error starts with the response of the registry in the image's name, if it was tried.
func (s imageService) download(ctx context.Context, request []byte, image reference.Named, sources pullSources) reply {
	failure := replyWithError(errPushedImage)
	if isOwnImage(image) {
		failure = replyWithError(errOwnImage)
	}
	otherFailures := ""
	for _, source := range s.slowHosts.moveLast(sources.listCandidates(image)) {
		response := s.pullCandidate(ctx, request, source, image.String())
		if response.status == statusOK {
			return response
		}
		if source.isOriginal {
			failure = response
		} else {
			otherFailures += url.PathEscape("; also tried "+source.name+": ") + response.message
		}
		if response.status != statusNotFound {
			if err := s.docker.containerd.discardFailedDownloads(ctx); err != nil {
				log.Print(err)
			}
		}
	}
	failure.message += otherFailures
	return failure
}

// pullCandidate keeps the candidate's name, because a pod may use that name too. The kubelet deletes images by ID.
func (s imageService) pullCandidate(ctx context.Context, request []byte, source candidate, name string) reply {
	pulled, err := reference.ParseDockerRef(source.name)
	if err != nil {
		return replyWithError(err)
	}
	if !source.isOriginal {
		request = redirectPull(request, source)
	}
	start := time.Now()
	response := s.next.call(ctx, pullImageMethod, request)
	if ctx.Err() == nil {
		s.slowHosts.record(source, response, time.Since(start))
	}
	if response.status != statusOK || source.isOriginal {
		return response
	}
	if err := s.docker.containerd.tag(ctx, pulled.String(), name, decodePulledID(response.body)); err != nil {
		return replyWithError(err)
	}
	log.Printf("pulled %s as %s", name, source.name)
	return response
}
