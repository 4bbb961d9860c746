package main

import (
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/distribution/reference"
)

const (
	servicePath       = "/runtime.v1.ImageService/"
	imageStatusMethod = servicePath + "ImageStatus"
	pullImageMethod   = servicePath + "PullImage"
	maxRequestBytes   = 4 << 20
)

// imageService forwards the kubelet's calls to containerd. It copies an image from Docker when a pod first needs it.
type imageService struct {
	next      grpcClient
	docker    *dockerImages
	slowHosts *slowHosts
	private   privateLayers
}

func serveImages(address, containerdAddress, root, pauseImage string) error {
	if err := os.MkdirAll(filepath.Dir(address), 0o711); err != nil {
		return err
	}
	_ = os.Remove(address)
	listener, err := net.Listen("unix", address)
	if err != nil {
		return err
	}
	if err := os.Chmod(address, 0o600); err != nil {
		return err
	}
	next := newGRPCClient(containerdAddress)
	records := filepath.Join(root, "docker-ids")
	docker := &dockerImages{containerd: containerd{containerdAddress, next}, records: records, pauseImage: pauseImage}
	go keepImage(docker, pauseImage)
	http.Handle(servicePath, imageService{next, docker, &slowHosts{failedAt: map[string]time.Time{}}, privateLayers{next, root}})
	server := http.Server{Protocols: unencryptedHTTP2()}
	return server.Serve(listener)
}

// keepImage provides the sandbox image, which containerd looks up without calling the image service.
func keepImage(docker *dockerImages, name string) {
	for delay := 200 * time.Millisecond; ; delay = min(2*delay, time.Minute) {
		if err := docker.copyIfChanged(context.Background(), name); err != nil {
			log.Print(err)
		}
		time.Sleep(delay)
	}
}

func (s imageService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
	if err != nil {
		replyWithError(err).write(w)
		return
	}
	s.forward(r.Context(), r.URL.Path, body).write(w)
}

func (s imageService) forward(ctx context.Context, method string, body []byte) reply {
	switch method {
	case imageStatusMethod:
		return s.status(ctx, body)
	case pullImageMethod:
		return s.pull(ctx, body)
	}
	return s.next.call(ctx, method, body)
}

// status handles an ImageStatusRequest. It reports a tag as missing if another image was pushed under that tag. With
// `imagePullPolicy: IfNotPresent`, the kubelet would otherwise keep using the previous image, or a public one.
func (s imageService) status(ctx context.Context, request []byte) reply {
	name := decodeImage(request)
	if err := s.docker.copyIfChanged(ctx, name); err != nil {
		log.Print(err) // The kubelet can still pull the image.
	}
	response := s.next.call(ctx, imageStatusMethod, request)
	image, err := reference.ParseDockerRef(name)
	if response.status != statusOK || err != nil {
		return response
	}
	id := decodeImage(response.body)
	if id == "" || id == name { // An admission policy keeps tenants from using IDs.
		return response
	}
	sources, _ := readPullSources() // A damaged file must not stop pods whose image is on the node.
	pushedID := sources.findPushedID(image)
	isReplaced := pushedID != "" && pushedID != id
	if isReplaced || s.checkAccess(ctx, image, id, sources) != nil {
		return reply{body: frame(nil), status: statusOK}
	}
	return response
}

// checkAccess returns an error unless pods may run an image under a name. Private layers require a tenant's name, or
// a name that the fleet lists for them. A tenant's name does not depend on that list, which a restore can shorten: the
// admission policy limits who can use the name, and no other registry can provide it.
func (s imageService) checkAccess(ctx context.Context, image reference.Named, id string, sources pullSources) error {
	if sources.FleetImages[image.String()].IsDeleted {
		return errPushedImage
	}
	if isTenantImage(image.Name()) || sources.hasImage(image, id) {
		return nil
	}
	isPrivate, err := s.private.areUsedBy(ctx, id)
	if isPrivate {
		return errPrivateLayers
	}
	return err
}
