package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/kube-network-policies/pkg/api"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"
	"sigs.k8s.io/kube-network-policies/pkg/podinfo"
)

// cluster is what is known of pods and policies. `changed` tells that this node's rules may have to be others.
type cluster struct {
	node
	record      *sandboxes
	own, others api.PodInfoProvider
	evaluator   api.PolicyEvaluator
	policies    networkinglisters.NetworkPolicyLister
	namespaces  corelisters.NamespaceLister
	changed     chan struct{}
}

// watchCluster returns once everything is read; until then `tell` hears what is lacking.
func watchCluster(ctx context.Context, kubeconfig string, here node, record *sandboxes, tell func(error)) (*cluster, error) {
	client, err := connect(ctx, kubeconfig, tell)
	if err != nil {
		return nil, err
	}
	factory := informers.NewSharedInformerFactoryWithOptions(client, 0, informers.WithTransform(trimPod))
	pods, namespaces := factory.Core().V1().Pods(), factory.Core().V1().Namespaces()
	policies := factory.Networking().V1().NetworkPolicies()
	published, err := podinfo.NewInformerResolver(pods.Informer())
	known := &cluster{
		node:       here,
		record:     record,
		own:        podinfo.NewInformerProvider(pods, namespaces, nil, []podinfo.IPResolver{record}),
		others:     podinfo.NewInformerProvider(pods, namespaces, nil, []podinfo.IPResolver{published}),
		evaluator:  networkpolicy.NewStandardNetworkPolicy(here.name, namespaces, pods, policies),
		policies:   policies.Lister(),
		namespaces: namespaces.Lister(),
		changed:    make(chan struct{}, 1),
	}
	news := cache.ResourceEventHandlerFuncs{
		AddFunc: known.notice, UpdateFunc: func(_, now any) { known.notice(now) }, DeleteFunc: known.notice,
	}
	_, ofPods := pods.Informer().AddEventHandler(news)
	_, ofPolicies := policies.Informer().AddEventHandler(news)
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	return known, errors.Join(err, ofPods, ofPolicies)
}

// connect waits until the apiserver lets us in. Informers would too, but with pauses of up to half a minute.
func connect(ctx context.Context, kubeconfig string, tell func(error)) (kubernetes.Interface, error) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	for {
		bounded, cancel := context.WithTimeout(ctx, 2*time.Second)
		_, err := client.NetworkingV1().NetworkPolicies("").List(bounded, meta.ListOptions{Limit: 1})
		cancel()
		if err == nil {
			return client, nil
		}
		tell(fmt.Errorf("the policies can't be read: %w", err))
		time.Sleep(300 * time.Millisecond)
	}
}

// trimPod keeps what policies look at: each node knows all pods of the cluster.
func trimPod(object any) (any, error) {
	pod, isPod := object.(*core.Pod)
	if !isPod {
		return object, nil
	}
	kept := &core.Pod{
		ObjectMeta: meta.ObjectMeta{
			Name: pod.Name, Namespace: pod.Namespace, Labels: pod.Labels, ResourceVersion: pod.ResourceVersion,
		},
		Spec:   core.PodSpec{NodeName: pod.Spec.NodeName, HostNetwork: pod.Spec.HostNetwork},
		Status: core.PodStatus{Phase: pod.Status.Phase},
	}
	// A pod that has ended still names its address, which another one may have by now.
	if pod.Status.Phase != core.PodSucceeded && pod.Status.Phase != core.PodFailed {
		kept.Status.PodIPs = pod.Status.PodIPs
	}
	var all core.Container
	for _, container := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		all.Ports = append(all.Ports, container.Ports...)
	}
	kept.Spec.Containers = []core.Container{all}
	return kept, nil
}

func (c *cluster) notice(object any) {
	if pod, isPod := object.(*core.Pod); isPod && pod.Spec.NodeName != c.name {
		return
	}
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

func (c *cluster) hasPolicies() bool {
	all, _ := c.policies.List(labels.Everything()) // a cache has no errors
	return len(all) > 0
}

// freeAddresses are those of this node's pods that no policy selects. Who is not known yet is not free.
func (c *cluster) freeAddresses() []netip.Addr {
	return slices.DeleteFunc(c.record.addresses(), func(address netip.Addr) bool {
		pod, isKnown := c.own.GetPodInfoByIP(address.String())
		return !isKnown || c.isSelected(pod)
	})
}

func (c *cluster) isSelected(pod *api.PodInfo) bool {
	beside, _ := c.policies.NetworkPolicies(pod.Namespace.Name).List(labels.Everything())
	return slices.ContainsFunc(beside, func(policy *networking.NetworkPolicy) bool {
		selector, err := meta.LabelSelectorAsSelector(&policy.Spec.PodSelector)
		return err != nil || selector.Matches(labels.Set(pod.Labels))
	})
}
