package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"time"
)

const (
	namespace      = "k8s.io"
	indexTimeout   = time.Minute
	commandTimeout = 30 * time.Second
)

// containerd reads and changes the images that pods can use.
type containerd struct {
	address string
	cri     grpcClient
}

func (c containerd) hasImage(ctx context.Context, name string) (bool, error) {
	id, err := c.findID(ctx, name)
	return id != "", err
}

// findID returns "" for a missing image.
func (c containerd) findID(ctx context.Context, name string) (string, error) {
	response := c.cri.call(ctx, imageStatusMethod, encodeImage(name))
	if response.status != statusOK {
		return "", fmt.Errorf("cannot look up image %s: %s", name, response.message)
	}
	return decodeImage(response.body), nil
}

// isComplete returns whether an image has all its layers, as blobs or unpacked. A failed import leaves an incomplete one.
func (c containerd) isComplete(ctx context.Context, id string) bool {
	if exists, _ := c.hasImage(ctx, id); !exists {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	// Without overlayfs, the command prints the table and then fails.
	table, _ := c.buildCtr(ctx, "images", "check", "name=="+id).Output()
	columns := strings.Fields(string(table))
	return slices.Contains(columns, "complete") || slices.Contains(columns, "true")
}

// tag adds a name to the image `source`, which has the ID `id`. An existing name is moved atomically.
func (c containerd) tag(ctx context.Context, source, name, id string) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if current, err := c.findID(ctx, name); err != nil || current == id {
		return err
	}
	if err := c.runCtr(ctx, nil, "images", "tag", source, name); err != nil {
		return err
	}
	return c.waitForIndex(ctx, name, func(current string) bool { return current == id })
}

// importImage imports one platform of an archive, because Docker's export also lists platforms that it does not contain.
func (c containerd) importImage(ctx context.Context, name, platform string, archive io.Reader) error {
	// Unpacking also finds missing layers. Without overlayfs, the image is unpacked for the first container.
	err := c.runCtr(ctx, archive, "images", "import", "--local", "--platform", platform, "-")
	if err != nil && !strings.Contains(err.Error(), "snapshotter not loaded") {
		return err
	}
	return c.waitForIndex(ctx, name, func(id string) bool { return id != "" })
}

// removeTag keeps the image itself, which containerd also stores under its ID.
func (c containerd) removeTag(ctx context.Context, name string) error {
	if err := c.runCtr(ctx, nil, "images", "delete", name); err != nil {
		return err
	}
	return c.waitForIndex(ctx, name, func(id string) bool { return id == "" })
}

// discardFailedDownloads runs the garbage collector. The next pull would otherwise resume with any corrupt data.
func (c containerd) discardFailedDownloads(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	lease := rand.Text()
	if err := c.runCtr(ctx, nil, "leases", "create", "--id", lease); err != nil {
		return err
	}
	return c.runCtr(ctx, nil, "leases", "delete", "--sync", lease)
}

// waitForIndex waits for the CRI plugin, which learns about changed images from events.
func (c containerd) waitForIndex(ctx context.Context, name string, isExpected func(id string) bool) error {
	ctx, cancel := context.WithTimeout(ctx, indexTimeout)
	defer cancel()
	for {
		if id, err := c.findID(ctx, name); err != nil || isExpected(id) {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (c containerd) buildCtr(ctx context.Context, arguments ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "ctr", append([]string{"--address", c.address, "--namespace", namespace}, arguments...)...)
}

func (c containerd) runCtr(ctx context.Context, input io.Reader, arguments ...string) error {
	command := c.buildCtr(ctx, arguments...)
	command.Stdin = input
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(output))
	}
	return nil
}
