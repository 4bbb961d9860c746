// Package informers declares the informer interfaces that the policy engine requires.
package informers

import (
	core "k8s.io/client-go/listers/core/v1"
	networking "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"
)

type informer[L any] interface {
	Informer() cache.SharedIndexInformer
	Lister() L
}

type (
	NamespaceInformer     = informer[core.NamespaceLister]
	NetworkPolicyInformer = informer[networking.NetworkPolicyLister]
	NodeInformer          = informer[core.NodeLister]
	PodInformer           = informer[core.PodLister]
)
