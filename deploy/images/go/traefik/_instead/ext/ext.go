// Package ext is where products built on Traefik add fields. Traefik's own adds none, and is in no published module.
package ext

type HTTP struct{}

type Router struct{}
