package main

import (
	"context"
	"net/http"
	"sync"

	"github.com/distribution/distribution/v3"
	middleware "github.com/distribution/distribution/v3/registry/middleware/repository"
	"github.com/opencontainers/go-digest"
)

// Distribution's pull-through cache stores a blob while it streams it to the first client, and proxies all concurrent
// requests to its upstream (registry/proxy/proxyblobstore.go, v3.1.2). Ten nodes that start together would download
// every layer ten times. This repository middleware makes them wait for the first download, and then serves them from
// disk.
func init() {
	err := middleware.Register("one-flight", func(_ context.Context, inner distribution.Repository, _ map[string]any) (distribution.Repository, error) {
		return repository{inner}, nil
	})
	if err != nil {
		panic(err)
	}
}

type repository struct{ distribution.Repository }

func (r repository) Blobs(ctx context.Context) distribution.BlobStore {
	return blobs{r.Repository.Blobs(ctx), r.Named().Name()}
}

type blobs struct {
	distribution.BlobStore
	repositoryName string
}

func (b blobs) ServeBlob(ctx context.Context, w http.ResponseWriter, r *http.Request, blob digest.Digest) error {
	key := blobKey{b.repositoryName, blob}
	if err := downloads.acquire(r.Context(), key); err != nil {
		return err
	}
	complete := false
	defer func() { downloads.release(key, complete) }()
	err := b.BlobStore.ServeBlob(ctx, w, r, blob)
	complete = err == nil
	return err
}

// blobKey identifies one download. It includes the repository because distribution looks up blobs per repository.
type blobKey struct {
	repository string
	blob       digest.Digest
}

// downloadTracker tracks the blob downloads in progress.
type downloadTracker struct {
	mutex sync.Mutex
	// Each channel is closed when its download finishes.
	active map[blobKey]chan struct{}
	// Completed blobs are on disk, so no request waits for them again. After the cache expires a blob, requests for it
	// get distribution's default behavior.
	completed map[blobKey]struct{}
}

var downloads = downloadTracker{active: map[blobKey]chan struct{}{}, completed: map[blobKey]struct{}{}}

// acquire returns when the blob is on disk or the caller must download it. The caller must then call release. If the
// download was incomplete, one of the waiting requests tries next.
func (t *downloadTracker) acquire(ctx context.Context, key blobKey) error {
	for {
		done := t.findOrStart(key)
		if done == nil {
			return nil
		}
		select {
		case <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// findOrStart returns the channel of a download in progress, or nil if the caller does not need to wait.
func (t *downloadTracker) findOrStart(key blobKey) <-chan struct{} {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if _, ok := t.completed[key]; ok {
		return nil
	}
	if done, ok := t.active[key]; ok {
		return done
	}
	t.active[key] = make(chan struct{})
	return nil
}

func (t *downloadTracker) release(key blobKey, complete bool) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if complete {
		t.completed[key] = struct{}{}
	}
	if done, ok := t.active[key]; ok {
		delete(t.active, key)
		close(done)
	}
}
