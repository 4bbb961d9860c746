package main

import (
	"context"
	"log"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/v2/client"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// imageService forwards the kubelet's calls to containerd. It copies an image from Docker when a pod first needs it.
type imageService struct {
	cri.UnimplementedImageServiceServer
	next   cri.ImageServiceClient
	docker *dockerImages
}

func serveImages(address, containerdAddress, records, pauseImage string) error {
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
	retry := backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.2, MaxDelay: time.Second}
	containerd, err := client.New(containerdAddress, client.WithDefaultNamespace("k8s.io"), client.WithExtraDialOpts([]grpc.DialOption{
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: time.Minute}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
	}))
	if err != nil {
		return err
	}
	next := cri.NewImageServiceClient(containerd.Conn().(*grpc.ClientConn))
	docker := &dockerImages{containerd: containerd, cri: next, records: records}
	go keepImage(docker, pauseImage)
	server := grpc.NewServer()
	cri.RegisterImageServiceServer(server, &imageService{next: next, docker: docker})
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

func (s *imageService) ImageStatus(ctx context.Context, r *cri.ImageStatusRequest) (*cri.ImageStatusResponse, error) {
	if err := s.docker.copyIfChanged(ctx, r.GetImage().GetImage()); err != nil {
		log.Print(err) // The kubelet can still pull the image.
	}
	return s.next.ImageStatus(ctx, r)
}

func (s *imageService) PullImage(ctx context.Context, r *cri.PullImageRequest) (*cri.PullImageResponse, error) {
	response, err := s.next.PullImage(ctx, r)
	if err != nil {
		return nil, err
	}
	return response, s.docker.supersede(ctx, r.GetImage().GetImage())
}

func (s *imageService) ListImages(ctx context.Context, r *cri.ListImagesRequest) (*cri.ListImagesResponse, error) {
	return s.next.ListImages(ctx, r)
}

func (s *imageService) RemoveImage(ctx context.Context, r *cri.RemoveImageRequest) (*cri.RemoveImageResponse, error) {
	return s.next.RemoveImage(ctx, r)
}

func (s *imageService) ImageFsInfo(ctx context.Context, r *cri.ImageFsInfoRequest) (*cri.ImageFsInfoResponse, error) {
	return s.next.ImageFsInfo(ctx, r)
}
