package main

// containerd does not download a layer that the node already has. Any registry could therefore give a pod the files of
// a tenant's image, by naming the digest of its manifest, its configuration or a layer. This file recognizes such an
// image by its layers.
//
// Each layer of a tenant's image is uncompressed and ends with a trailer, so no public image has the same layer. The
// trailer is read from containerd's blob, which exists before the tenant's pull completes. A snapshot can outlast its
// blob, so the directory private-layers has an empty file for each private layer, while a snapshot has that layer.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	imageFsInfoMethod   = servicePath + "ImageFsInfo"
	statSnapshotMethod  = "/containerd.services.snapshots.v1.Snapshots/Stat"
	listSnapshotsMethod = "/containerd.services.snapshots.v1.Snapshots/List"
	blobsDirectory      = "io.containerd.content.v1.content/blobs"
	snapshotterPrefix   = "io.containerd.snapshotter.v1."
)

// fairlead_wire/images/tenant_names.py has the same bytes.
var privateLayerTrailer = slices.Concat(make([]byte, 2048), []byte("fairlead.internal/private-layer\n"), make([]byte, 480))

var diffIDPattern = regexp.MustCompile(`^sha[0-9]+:[0-9a-f]{64,128}$`)

// privateLayers finds the layers of tenants' images in containerd's data directory `root`.
type privateLayers struct {
	containerd grpcClient
	root       string
}

// areUsedBy returns whether an image can contain the files of a tenant's image.
func (p privateLayers) areUsedBy(ctx context.Context, id string) (bool, error) {
	diffIDs, err := p.listDiffIDs(ctx, id)
	if err != nil || len(diffIDs) == 0 {
		return false, err
	}
	if slices.ContainsFunc(diffIDs, p.isPrivate) {
		return true, nil
	}
	// containerd uses the first diff ID as the name of a snapshot, which could be the top of another image's layers.
	snapshotters, err := p.listSnapshotters(ctx)
	for _, snapshotter := range snapshotters {
		response := p.containerd.call(ctx, statSnapshotMethod, encodeSnapshotRequest(snapshotter, diffIDs[0]))
		if response.status == statusUnavailable {
			return false, fmt.Errorf("cannot look up snapshot %s: %s", diffIDs[0], response.message)
		}
		if decodeSnapshotParent(response.body) != "" {
			return true, nil
		}
	}
	return false, err
}

// record keeps an image's private layers recognizable without their blobs.
func (p privateLayers) record(ctx context.Context, id string) error {
	diffIDs, err := p.listDiffIDs(ctx, id)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(p.locateRecord(""), 0o700); err != nil {
		return err
	}
	for _, diffID := range diffIDs {
		if p.hasTrailer(diffID) {
			err = errors.Join(err, os.WriteFile(p.locateRecord(diffID), nil, 0o600))
		}
	}
	return err
}

// deleteUnusedRecords deletes the records of layers that the node no longer has.
func (p privateLayers) deleteUnusedRecords(ctx context.Context) error {
	records, err := os.ReadDir(p.locateRecord(""))
	if err != nil {
		return err
	}
	snapshotters, err := p.listSnapshotters(ctx)
	if err != nil {
		return err
	}
	var snapshots []byte // Each has its diff ID in the label containerd.io/snapshot/diff-id.
	for _, snapshotter := range snapshotters {
		response := p.containerd.call(ctx, listSnapshotsMethod, encodeSnapshotRequest(snapshotter, ""))
		if response.status != statusOK {
			return fmt.Errorf("cannot list snapshots: %s", response.message)
		}
		snapshots = append(snapshots, response.body...)
	}
	for _, record := range records {
		if diffID := record.Name(); !p.hasTrailer(diffID) && !bytes.Contains(snapshots, []byte(diffID)) {
			err = errors.Join(err, os.RemoveAll(p.locateRecord(diffID)))
		}
	}
	return err
}

func (p privateLayers) isPrivate(diffID string) bool {
	_, err := os.Stat(p.locateRecord(diffID))
	return !errors.Is(err, fs.ErrNotExist) || p.hasTrailer(diffID)
}

func (p privateLayers) hasTrailer(diffID string) bool {
	blob, err := os.Open(filepath.Join(p.root, blobsDirectory, strings.Replace(diffID, ":", "/", 1)))
	if err != nil {
		return false
	}
	defer blob.Close()
	if _, err := blob.Seek(-int64(len(privateLayerTrailer)), io.SeekEnd); err != nil {
		return false
	}
	end, _ := io.ReadAll(blob)
	return bytes.Equal(end, privateLayerTrailer)
}

func (p privateLayers) locateRecord(diffID string) string {
	return filepath.Join(p.root, "private-layers", diffID)
}

// listDiffIDs returns the digests of an image's uncompressed layers, lowest first. They are safe as file names.
func (p privateLayers) listDiffIDs(ctx context.Context, id string) ([]string, error) {
	response := p.containerd.call(ctx, imageStatusMethod, encodeVerboseStatus(id))
	var info struct {
		ImageSpec struct {
			RootFS struct {
				DiffIDs []string `json:"diff_ids"`
			}
		}
	}
	if err := json.Unmarshal(decodeImageInfo(response.body), &info); err != nil {
		return nil, fmt.Errorf("cannot read the layers of image %s: %w %s", id, err, response.message)
	}
	for _, diffID := range info.ImageSpec.RootFS.DiffIDs {
		if !diffIDPattern.MatchString(diffID) {
			return nil, fmt.Errorf("image %s has the invalid diff ID %q", id, diffID)
		}
	}
	return info.ImageSpec.RootFS.DiffIDs, nil
}

func (p privateLayers) listSnapshotters(ctx context.Context) (names []string, err error) {
	response := p.containerd.call(ctx, imageFsInfoMethod, frame(nil))
	if response.status != statusOK {
		return nil, fmt.Errorf("cannot list snapshotters: %s", response.message)
	}
	for _, mountpoint := range decodeMountpoints(response.body) {
		names = append(names, strings.TrimPrefix(filepath.Base(mountpoint), snapshotterPrefix))
	}
	return names, nil
}
