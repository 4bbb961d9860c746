package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

// newClient returns the client of one API group. client-go's generated clients take minutes to compile.
func newClient(kubeconfig, apiPath string, group schema.GroupVersion) (rest.Interface, error) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	scheme := runtime.NewScheme()
	if err := errors.Join(err, core.AddToScheme(scheme), networking.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	config.APIPath = apiPath
	config.GroupVersion = &group
	config.ContentType = runtime.ContentTypeProtobuf
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	config.UserAgent = rest.DefaultKubernetesUserAgent()
	return rest.RESTClientFor(config)
}

// waitForAccess waits until the API server accepts a request. Informers also retry, but back off for up to 30 seconds.
func waitForAccess(ctx context.Context, client rest.Interface, report func(error)) {
	for {
		err := client.Get().Resource("networkpolicies").Param("limit", "1").Timeout(2 * time.Second).Do(ctx).Error()
		if err == nil {
			return
		}
		report(fmt.Errorf("cannot read the NetworkPolicies: %w", err))
		time.Sleep(300 * time.Millisecond)
	}
}

// informer caches one resource of all namespaces. L is the type of its lister.
type informer[L any] struct {
	shared cache.SharedIndexInformer
	lister L
}

func newInformer[L any](client rest.Interface, resource string, example runtime.Object, newLister func(cache.Indexer) L) informer[L] {
	source := cache.NewListWatchFromClient(client, resource, core.NamespaceAll, fields.Everything())
	shared := cache.NewSharedIndexInformer(source, example, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	return informer[L]{shared, newLister(shared.GetIndexer())}
}

func (i informer[L]) Informer() cache.SharedIndexInformer { return i.shared }

func (i informer[L]) Lister() L { return i.lister }
