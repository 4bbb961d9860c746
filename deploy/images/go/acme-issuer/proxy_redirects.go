package main

// This file redirects HTTP in a cluster with trusted proxies. A proxy that terminates TLS connects to port 80, and its
// requests must reach the site. An Ingress cannot match the header that marks them, so the issuer writes a router into
// a ConfigMap that Traefik's pods mount.
//
// Other clusters redirect with Ingresses, because the kubelet takes up to 2 minutes to update a mounted ConfigMap.

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

const redirectsFile = "acme-redirects.yaml"

// buildRedirectsFile returns Traefik's dynamic configuration for redirecting the hostnames. JSON is valid YAML.
func buildRedirectsFile(names []string, config settings) string {
	if len(names) == 0 {
		return "{}"
	}
	var matchers []string
	for _, name := range slices.Sorted(slices.Values(names)) {
		matchers = append(matchers, fmt.Sprintf("Host(`%s`)", name))
	}
	router := map[string]any{
		"entryPoints": []string{"web"},
		"rule":        fmt.Sprintf("%s && (%s)", config.redirectCondition, strings.Join(matchers, " || ")),
		"priority":    topPriority - 1,
		"middlewares": []string{config.redirectMiddleware},
		"service":     "noop@internal",
	}
	encoded, _ := json.Marshal(map[string]any{"http": map[string]any{"routers": map[string]any{"acme-redirects": router}}})
	return string(encoded)
}

// saveRedirects writes the redirects of the hostnames to the ConfigMap, unless it already has them.
func saveRedirects(ctx context.Context, api *apiClient, config settings, names []string) error {
	namespace, name, _ := strings.Cut(config.redirectConfigMap, "/")
	path := fmt.Sprintf("/api/v1/namespaces/%s/configmaps/%s", namespace, name)
	content := buildRedirectsFile(names, config)
	var current configMap
	if err := api.call(ctx, http.MethodGet, path, nil, &current); err != nil || current.Data[redirectsFile] == content {
		return err
	}
	return api.call(ctx, http.MethodPatch, path, map[string]any{"data": map[string]string{redirectsFile: content}}, nil)
}
