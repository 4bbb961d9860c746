// This program is upstream's containerd with a second CRI image service, which also finds the images in Docker.
package main

import (
	"context"
	"flag"
	"log"
	"path/filepath"

	_ "github.com/containerd/containerd/v2/cmd/containerd/builtins"
	"github.com/containerd/containerd/v2/cmd/containerd/command"
)

func main() {
	config := flag.String("config", "", "path of containerd's configuration file")
	root := flag.String("root", "", "containerd's data directory")
	address := flag.String("address", "", "containerd's socket, as in the configuration file")
	imageAddress := flag.String("image-address", "", "socket of the image service")
	pauseImage := flag.String("pod-infra-container-image", "", "sandbox image to copy from Docker")
	flag.Parse()
	log.SetFlags(0)

	go func() {
		log.Fatal("Error: image service: ", serveImages(*imageAddress, *address, filepath.Join(*root, "docker-ids"), *pauseImage))
	}()
	if err := command.App().Run(context.Background(), []string{"containerd", "--config", *config, "--root", *root}); err != nil {
		log.Fatal("Error: ", err)
	}
}
