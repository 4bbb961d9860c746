// Package ext lets products that are based on Traefik add fields. The upstream package is empty and is not published.
package ext

type HTTP struct{}

type Router struct{}
