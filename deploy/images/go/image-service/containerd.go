package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"
)

const indexTimeout = time.Minute

// containerd reads and changes the images that pods can use.
type containerd struct {
	address string
	cri     grpcClient
}

func (c containerd) hasImage(ctx context.Context, name string) (bool, error) {
	response := c.cri.call(ctx, imageStatusMethod, encodeImage(name))
	if response.status != statusOK {
		return false, fmt.Errorf("cannot look up image %s: %s", name, response.message)
	}
	return decodeImage(response.body) != "", nil
}

// importImage imports one platform of an archive, because Docker's export also lists platforms that it does not contain.
func (c containerd) importImage(ctx context.Context, name, platform string, archive io.Reader) error {
	// Unpacking also finds missing layers. Without overlayfs, the image is unpacked for the first container.
	err := c.runCtr(ctx, archive, "images", "import", "--local", "--platform", platform, "-")
	if err != nil && !strings.Contains(err.Error(), "snapshotter not loaded") {
		return err
	}
	return c.waitForIndex(ctx, name, true)
}

// removeTag keeps the image itself, which containerd also stores under its ID.
func (c containerd) removeTag(ctx context.Context, name string) error {
	if err := c.runCtr(ctx, nil, "images", "delete", name); err != nil {
		return err
	}
	return c.waitForIndex(ctx, name, false)
}

// waitForIndex waits for the CRI plugin, which learns about changed images from events.
func (c containerd) waitForIndex(ctx context.Context, name string, mustExist bool) error {
	ctx, cancel := context.WithTimeout(ctx, indexTimeout)
	defer cancel()
	for {
		if exists, err := c.hasImage(ctx, name); err != nil || exists == mustExist {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (c containerd) runCtr(ctx context.Context, input io.Reader, arguments ...string) error {
	command := exec.CommandContext(ctx, "ctr", append([]string{"--address", c.address, "--namespace", "k8s.io"}, arguments...)...)
	command.Stdin = input
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(output))
	}
	return nil
}
