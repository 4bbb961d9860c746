// This program runs upstream's containerd, and serves a second CRI image service that also finds the images in Docker,
// the fleet registry and mirrors. If either process exits, so does the other.
//
// Every installation without a bundle compiles this program. It therefore uses ctr and net/http instead of containerd's
// client and the gRPC library, which have hundreds of packages.
package main

import (
	"flag"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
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
		log.Fatal("Error: image service: ", serveImages(*imageAddress, *address, *root, *pauseImage))
	}()
	if err := runContainerd("--config", *config, "--root", *root); err != nil {
		log.Fatal("containerd stopped: ", err)
	}
}

func runContainerd(arguments ...string) error {
	runtime.LockOSThread() // The kernel sends Pdeathsig when the parent thread exits.
	daemon := exec.Command("containerd", arguments...)
	daemon.Args[0] = daemon.Path // Process lists then distinguish it from Docker's containerd.
	daemon.Stdout = os.Stdout
	daemon.Stderr = os.Stderr
	daemon.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	if err := daemon.Start(); err != nil {
		return err
	}
	go func() {
		for received := range signals {
			_ = daemon.Process.Signal(received)
		}
	}()
	return daemon.Wait()
}
