package kubernetes

// This file has clients only for the API groups that Traefik uses. The others are a third of the compile time.

import (
	"cmp"
	"errors"
	"net/http"

	"k8s.io/client-go/discovery"
	authorizationv1 "k8s.io/client-go/kubernetes/typed/authorization/v1"
	certificatesv1 "k8s.io/client-go/kubernetes/typed/certificates/v1"
	certificatesv1alpha1 "k8s.io/client-go/kubernetes/typed/certificates/v1alpha1"
	certificatesv1beta1 "k8s.io/client-go/kubernetes/typed/certificates/v1beta1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	discoveryv1 "k8s.io/client-go/kubernetes/typed/discovery/v1"
	discoveryv1beta1 "k8s.io/client-go/kubernetes/typed/discovery/v1beta1"
	networkingv1 "k8s.io/client-go/kubernetes/typed/networking/v1"
	networkingv1beta1 "k8s.io/client-go/kubernetes/typed/networking/v1beta1"
	"k8s.io/client-go/rest"
)

type Interface = *Clientset

type Clientset struct {
	server               *discovery.DiscoveryClient
	authorization        *authorizationv1.AuthorizationV1Client
	certificates         *certificatesv1.CertificatesV1Client
	certificatesV1alpha1 *certificatesv1alpha1.CertificatesV1alpha1Client
	certificatesV1beta1  *certificatesv1beta1.CertificatesV1beta1Client
	core                 *corev1.CoreV1Client
	discovery            *discoveryv1.DiscoveryV1Client
	discoveryV1beta1     *discoveryv1beta1.DiscoveryV1beta1Client
	networking           *networkingv1.NetworkingV1Client
	networkingV1beta1    *networkingv1beta1.NetworkingV1beta1Client
}

// NewForConfig returns clients that share their connections. Each has its own rate limit.
func NewForConfig(config *rest.Config) (*Clientset, error) {
	config = rest.CopyConfig(config)
	config.UserAgent = cmp.Or(config.UserAgent, rest.DefaultKubernetesUserAgent())
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, err
	}
	c := &Clientset{}
	return c, errors.Join(
		create(&c.server, discovery.NewDiscoveryClientForConfigAndClient, config, client),
		create(&c.authorization, authorizationv1.NewForConfigAndClient, config, client),
		create(&c.certificates, certificatesv1.NewForConfigAndClient, config, client),
		create(&c.certificatesV1alpha1, certificatesv1alpha1.NewForConfigAndClient, config, client),
		create(&c.certificatesV1beta1, certificatesv1beta1.NewForConfigAndClient, config, client),
		create(&c.core, corev1.NewForConfigAndClient, config, client),
		create(&c.discovery, discoveryv1.NewForConfigAndClient, config, client),
		create(&c.discoveryV1beta1, discoveryv1beta1.NewForConfigAndClient, config, client),
		create(&c.networking, networkingv1.NewForConfigAndClient, config, client),
		create(&c.networkingV1beta1, networkingv1beta1.NewForConfigAndClient, config, client),
	)
}

func create[T any](field *T, build func(*rest.Config, *http.Client) (T, error), config *rest.Config, client *http.Client) (err error) {
	*field, err = build(config, client)
	return err
}

func (c *Clientset) Discovery() discovery.DiscoveryInterfaces { return c.server }

func (c *Clientset) AuthorizationV1() authorizationv1.AuthorizationV1Interface {
	return c.authorization
}

func (c *Clientset) CertificatesV1() certificatesv1.CertificatesV1Interface { return c.certificates }

func (c *Clientset) CertificatesV1alpha1() certificatesv1alpha1.CertificatesV1alpha1Interface {
	return c.certificatesV1alpha1
}

func (c *Clientset) CertificatesV1beta1() certificatesv1beta1.CertificatesV1beta1Interface {
	return c.certificatesV1beta1
}

func (c *Clientset) CoreV1() corev1.CoreV1Interface { return c.core }

func (c *Clientset) DiscoveryV1() discoveryv1.DiscoveryV1Interface { return c.discovery }

func (c *Clientset) DiscoveryV1beta1() discoveryv1beta1.DiscoveryV1beta1Interface {
	return c.discoveryV1beta1
}

func (c *Clientset) NetworkingV1() networkingv1.NetworkingV1Interface { return c.networking }

func (c *Clientset) NetworkingV1beta1() networkingv1beta1.NetworkingV1beta1Interface {
	return c.networkingV1beta1
}
