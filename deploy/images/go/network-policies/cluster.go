package main

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"

	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/kube-network-policies/pkg/api"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"
	"sigs.k8s.io/kube-network-policies/pkg/podinfo"
)

// cluster is the cached state of pods and policies. `changed` signals that this node's rules may need an update.
type cluster struct {
	node
	sandboxIndex          *sandboxes
	localPods, remotePods api.PodInfoProvider
	evaluator             api.PolicyEvaluator
	policies              networkinglisters.NetworkPolicyLister
	namespaces            corelisters.NamespaceLister
	changed               chan struct{}
}

// watchCluster starts the informers and returns once they have synced. Until then it passes errors to `report`.
func watchCluster(ctx context.Context, kubeconfig string, localNode node, sandboxIndex *sandboxes, report func(error)) (*cluster, error) {
	coreClient, coreErr := newClient(kubeconfig, "/api", core.SchemeGroupVersion)
	policyClient, policyErr := newClient(kubeconfig, "/apis", networking.SchemeGroupVersion)
	if err := cmp.Or(coreErr, policyErr); err != nil {
		return nil, err
	}
	waitForAccess(ctx, policyClient, report)
	pods := newInformer(coreClient, "pods", &core.Pod{}, corelisters.NewPodLister)
	namespaces := newInformer(coreClient, "namespaces", &core.Namespace{}, corelisters.NewNamespaceLister)
	policies := newInformer(policyClient, "networkpolicies", &networking.NetworkPolicy{}, networkinglisters.NewNetworkPolicyLister)
	if err := pods.Informer().SetTransform(trimPod); err != nil {
		return nil, err
	}
	published, err := podinfo.NewInformerResolver(pods.Informer())
	watched := &cluster{
		node:         localNode,
		sandboxIndex: sandboxIndex,
		localPods:    podinfo.NewInformerProvider(pods, namespaces, nil, []podinfo.IPResolver{sandboxIndex}),
		remotePods:   podinfo.NewInformerProvider(pods, namespaces, nil, []podinfo.IPResolver{published}),
		evaluator:    networkpolicy.NewStandardNetworkPolicy(localNode.name, namespaces, pods, policies),
		policies:     policies.Lister(),
		namespaces:   namespaces.Lister(),
		changed:      make(chan struct{}, 1),
	}
	handler := cache.ResourceEventHandlerFuncs{
		AddFunc: watched.signalChange, UpdateFunc: func(_, now any) { watched.signalChange(now) }, DeleteFunc: watched.signalChange,
	}
	_, podsErr := pods.Informer().AddEventHandler(handler)
	_, policiesErr := policies.Informer().AddEventHandler(handler)
	go pods.Informer().RunWithContext(ctx)
	go namespaces.Informer().RunWithContext(ctx)
	go policies.Informer().RunWithContext(ctx)
	cache.WaitForCacheSync(ctx.Done(), pods.Informer().HasSynced, namespaces.Informer().HasSynced, policies.Informer().HasSynced)
	return watched, errors.Join(err, podsErr, policiesErr)
}

// trimPod keeps only the fields that policies use, because every node caches all pods of the cluster.
func trimPod(object any) (any, error) {
	pod, isPod := object.(*core.Pod)
	if !isPod {
		return object, nil
	}
	trimmed := &core.Pod{
		ObjectMeta: meta.ObjectMeta{
			Name: pod.Name, Namespace: pod.Namespace, Labels: pod.Labels, ResourceVersion: pod.ResourceVersion,
		},
		Spec:   core.PodSpec{NodeName: pod.Spec.NodeName, HostNetwork: pod.Spec.HostNetwork},
		Status: core.PodStatus{Phase: pod.Status.Phase},
	}
	// A terminated pod still lists its IP address, which another pod may have by now.
	if pod.Status.Phase != core.PodSucceeded && pod.Status.Phase != core.PodFailed {
		trimmed.Status.PodIPs = pod.Status.PodIPs
	}
	var all core.Container
	for _, container := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		all.Ports = append(all.Ports, container.Ports...)
	}
	trimmed.Spec.Containers = []core.Container{all}
	return trimmed, nil
}

func (c *cluster) signalChange(object any) {
	if pod, isPod := object.(*core.Pod); isPod && pod.Spec.NodeName != c.name {
		return
	}
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

func (c *cluster) hasPolicies() bool {
	all, _ := c.policies.List(labels.Everything()) // listing from a cache cannot fail
	return len(all) > 0
}

// unselectedAddresses returns the IP addresses of this node's pods that no policy selects. It omits pods that are not
// in the cache yet.
func (c *cluster) unselectedAddresses() []netip.Addr {
	return slices.DeleteFunc(c.sandboxIndex.addresses(), func(address netip.Addr) bool {
		pod, isKnown := c.localPods.GetPodInfoByIP(address.String())
		return !isKnown || c.isSelected(pod)
	})
}

func (c *cluster) isSelected(pod *api.PodInfo) bool {
	namespacePolicies, _ := c.policies.NetworkPolicies(pod.Namespace.Name).List(labels.Everything())
	return slices.ContainsFunc(namespacePolicies, func(policy *networking.NetworkPolicy) bool {
		selector, err := meta.LabelSelectorAsSelector(&policy.Spec.PodSelector)
		return err != nil || selector.Matches(labels.Set(pod.Labels))
	})
}
