package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"os"
)

// These environment variables contain the paths of PEM files, never their content. If the first is not set, the transport
// is unchanged.
const (
	upstreamCA          = "FAIRLEAD_UPSTREAM_AUTHORITY"
	upstreamCertificate = "FAIRLEAD_UPSTREAM_CERTIFICATE"
	upstreamKey         = "FAIRLEAD_UPSTREAM_KEY"
)

// configureUpstreamTLS makes a pull-through cache present a client certificate to its upstream and trust only one CA.
// Distribution has no setting for either, but it uses the default transport of net/http
// (registry/proxy/proxyregistry.go, v3.1.2).
//
// The certificate is read at each handshake, so a renewed certificate takes effect without a restart.
func configureUpstreamTLS() error {
	name := os.Getenv(upstreamCA)
	if name == "" {
		return nil
	}
	content, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(content) {
		return errors.New(name + " does not contain a certificate")
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil // the fleet's registry is never behind a proxy
	// With HTTP/2, all layers would share one connection and its flow control.
	transport.ForceAttemptHTTP2 = false
	transport.TLSClientConfig = &tls.Config{
		MinVersion: tls.VersionTLS12,
		RootCAs:    roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := tls.LoadX509KeyPair(os.Getenv(upstreamCertificate), os.Getenv(upstreamKey))
			return &pair, err
		},
	}
	http.DefaultTransport = transport
	return nil
}
