// acme-issuer obtains and renews certificates for the hostnames of Ingresses, with the ACME HTTP-01 challenge.
//
// It never changes a user's Ingress. Its own namespace has the account key, one Secret per hostname, and the Ingresses
// that make Traefik serve the certificates, redirect HTTP and forward challenges.
package main

import (
	"context"
	"flag"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// maxStall is the time without a complete pass after which the liveness probe fails.
const maxStall = 15 * time.Minute

type settings struct {
	namespace          string
	email              string
	directory          string
	caFile             string
	redirectMiddleware string
	redirectConfigMap  string
	redirectCondition  string
	ingressHost        string
}

func main() {
	var config settings
	flag.StringVar(&config.namespace, "namespace", "", "the issuer's own namespace")
	flag.StringVar(&config.email, "email", "", "the contact address of the ACME account")
	flag.StringVar(&config.directory, "directory", "", "the URL of the ACME directory")
	flag.StringVar(&config.caFile, "ca-file", "", "the CA certificates of a private ACME server")
	flag.StringVar(&config.redirectMiddleware, "redirect-middleware", "", "the Traefik middleware that redirects to HTTPS")
	flag.StringVar(&config.redirectConfigMap, "redirect-config-map", "", "the NAMESPACE/NAME of the ConfigMap that has the redirects instead of Ingresses")
	flag.StringVar(&config.redirectCondition, "redirect-condition", "", "the Traefik rule that a request must match to be redirected by that ConfigMap")
	flag.StringVar(&config.ingressHost, "ingress-host", "", "the hostname of Traefik's Service")
	listen := flag.String("listen", ":8089", "the address for challenges and probes")
	credentials := flag.String("service-account", "/var/run/secrets/kubernetes.io/serviceaccount", "the directory with the token and ca.crt")
	flag.Parse()
	if config.namespace == "" || config.email == "" || config.directory == "" || config.ingressHost == "" {
		log.Fatal("--namespace, --email, --directory and --ingress-host are required")
	}

	authority, err := newAuthority(config)
	if err != nil {
		log.Fatal(err)
	}
	issuer := newIssuer(config, newAPIClient(*credentials), authority)
	server := &http.Server{Addr: *listen, Handler: newHandler(issuer), ReadTimeout: 10 * time.Second, WriteTimeout: 10 * time.Second, MaxHeaderBytes: 32 << 10}
	go func() { log.Fatal(server.ListenAndServe()) }()

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	issuer.run(ctx)
}

// newHandler serves challenges and probes. No probe depends on the ACME server, so its outage blocks no rollout.
func newHandler(issuer *issuer) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+challengePrefix+"{token}", func(response http.ResponseWriter, request *http.Request) {
		respondToChallenge(response, request, issuer.account.Load())
	})
	mux.HandleFunc("GET /ready", func(response http.ResponseWriter, _ *http.Request) {
		if issuer.account.Load() == nil {
			http.Error(response, "the account key is not loaded", http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET /live", func(response http.ResponseWriter, _ *http.Request) {
		if time.Since(*issuer.lastPass.Load()) > maxStall {
			http.Error(response, "the issuer makes no progress", http.StatusServiceUnavailable)
		}
	})
	return mux
}
