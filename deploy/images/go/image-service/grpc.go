package main

// This file forwards gRPC calls without decoding them, as specified in doc/PROTOCOL-HTTP2.md of grpc/grpc.

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"time"
)

const (
	contentType       = "application/grpc"
	statusOK          = "0"
	statusNotFound    = "5"
	statusUnavailable = "14"
	connectTimeout    = 3 * time.Minute
)

// reply is a complete gRPC response. `message` is the percent-encoded error text.
type reply struct {
	body            []byte
	status, message string
}

func replyWithError(err error) reply {
	return reply{status: statusUnavailable, message: url.PathEscape(err.Error())}
}

func (r reply) write(w http.ResponseWriter) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set(http.TrailerPrefix+"Grpc-Status", r.status)
	w.Header().Set(http.TrailerPrefix+"Grpc-Message", r.message)
	_ = http.NewResponseController(w).Flush()
	_, _ = w.Write(r.body)
}

func unencryptedHTTP2() *http.Protocols {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return protocols
}

type grpcClient struct{ transport *http.Transport }

// newGRPCClient returns a client whose calls wait for the server to start.
func newGRPCClient(socket string) grpcClient {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		for {
			if connection, err := new(net.Dialer).DialContext(ctx, "unix", socket); err == nil || ctx.Err() != nil {
				return connection, err
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	return grpcClient{&http.Transport{DialContext: dial, Protocols: unencryptedHTTP2(), DisableCompression: true}}
}

func (c grpcClient) call(ctx context.Context, method string, body []byte) reply {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost"+method, bytes.NewReader(body))
	if err != nil {
		return replyWithError(err)
	}
	request.Header = http.Header{"Content-Type": {contentType}, "Te": {"trailers"}, "Containerd-Namespace": {namespace}}
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return replyWithError(err)
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err != nil {
		return replyWithError(err)
	}
	maps.Copy(response.Header, response.Trailer) // A response without a body has its status in the headers.
	return reply{content, response.Header.Get("Grpc-Status"), response.Header.Get("Grpc-Message")}
}
