package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"golang.org/x/sync/singleflight"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

const (
	inspectTimeout = 10 * time.Second
	copyTimeout    = time.Hour
	indexTimeout   = time.Minute
)

const supersededPrefix = "superseded "

var dockerClient = http.Client{Transport: &http.Transport{
	DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", "/var/run/docker.sock")
	},
}}

// dockerImages copies images from Docker to containerd.
//
// The directory `records` stores Docker's last known image ID for each tag. A rebuilt image therefore replaces
// containerd's, but Docker's unchanged image does not replace one that containerd has pulled since.
type dockerImages struct {
	containerd *client.Client
	cri        cri.ImageServiceClient
	records    string
	copies     singleflight.Group
}

func (d *dockerImages) copyIfChanged(ctx context.Context, image string) error {
	name, dockerID := findInDocker(ctx, image)
	if dockerID == "" {
		return nil
	}
	// A large image can outlast the kubelet's call, and is then ready for the next one.
	done := d.copies.DoChan(name+dockerID, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.Background(), copyTimeout)
		defer cancel()
		currentID, err := d.findInContainerd(ctx, name)
		recordedID, _ := os.ReadFile(d.locateRecord(name))
		if err != nil || string(recordedID) == supersededPrefix+dockerID || (currentID != "" && string(recordedID) == dockerID) {
			return nil, err
		}
		if err := d.copy(ctx, name); err != nil {
			// The tag now names an incomplete image or an outdated one.
			_ = d.containerd.ImageService().Delete(ctx, name)
			return nil, fmt.Errorf("cannot copy image %s from Docker to containerd: %w", name, err)
		}
		return nil, d.record(name, dockerID)
	})
	select {
	case result := <-done:
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// supersede records that containerd's image is newer than the one that Docker has now.
func (d *dockerImages) supersede(ctx context.Context, image string) error {
	if name, dockerID := findInDocker(ctx, image); dockerID != "" {
		return d.record(name, supersededPrefix+dockerID)
	}
	return nil
}

func (d *dockerImages) copy(ctx context.Context, name string) error {
	archive, err := requestFromDocker(ctx, "/images/"+name+"/get")
	if err != nil {
		return err
	}
	defer archive.Close()
	if _, err := d.containerd.Import(ctx, archive, client.WithSkipMissing()); err != nil {
		return err
	}
	image, err := d.containerd.GetImage(ctx, name)
	if err != nil {
		return err
	}
	config, err := image.Config(ctx)
	if err != nil {
		return err
	}
	// This also finds missing layers. Without overlayfs, the image is unpacked for the first container.
	if err := image.Unpack(ctx, ""); err != nil && !errdefs.IsInvalidArgument(err) {
		return err
	}
	// The CRI plugin learns about the image from an event.
	ctx, cancel := context.WithTimeout(ctx, indexTimeout)
	defer cancel()
	for {
		if id, err := d.findInContainerd(ctx, name); err != nil || id == config.Digest.String() {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (d *dockerImages) findInContainerd(ctx context.Context, name string) (string, error) {
	status, err := d.cri.ImageStatus(ctx, &cri.ImageStatusRequest{Image: &cri.ImageSpec{Image: name}})
	return status.GetImage().GetId(), err
}

func (d *dockerImages) locateRecord(name string) string {
	return filepath.Join(d.records, fmt.Sprintf("%x", sha256.Sum256([]byte(name))))
}

func (d *dockerImages) record(name, dockerID string) error {
	return errors.Join(os.MkdirAll(d.records, 0o700), os.WriteFile(d.locateRecord(name), []byte(dockerID), 0o600))
}

// findInDocker returns a tag's full name and Docker's image ID. The ID is empty if Docker is down or has no such tag.
// References with a digest are skipped, because Docker's export does not keep the digest.
func findInDocker(ctx context.Context, image string) (name, id string) {
	named, err := reference.ParseDockerRef(image)
	if err != nil || strings.Contains(image, "@") || strings.HasPrefix(image, "sha256:") {
		return "", ""
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	body, err := requestFromDocker(ctx, "/images/"+named.String()+"/json")
	if err != nil {
		return "", ""
	}
	defer body.Close()
	var inspected struct{ ID string }
	_ = json.NewDecoder(body).Decode(&inspected)
	return named.String(), inspected.ID
}

func requestFromDocker(ctx context.Context, path string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://docker"+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := dockerClient.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		message, _ := io.ReadAll(io.LimitReader(response.Body, 1024))
		return nil, fmt.Errorf("%s: %s", response.Status, message)
	}
	return response.Body, nil
}
