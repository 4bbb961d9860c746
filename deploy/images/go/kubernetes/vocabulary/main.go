// This program prints the configuration file fields, with their types, and the feature gates of a Kubernetes release.
// It omits flags, which the components list in their help text.
//
// A type is one of the following:
//   - "bool", "float", "text", "duration", "any", or the name of a Go integer type
//   - [T] for a list
//   - {"*": T} for a map with arbitrary keys
//   - {"name": T, ...} for an object with fields
//
// The value of a feature gate is the value that it is locked to, or null if it is not locked.
package main

import (
	"encoding/json"
	"os"
	"reflect"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/runtime"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	logs "k8s.io/component-base/logs/api/v1"
	metrics "k8s.io/component-base/metrics/features"
	_ "k8s.io/controller-manager/pkg/features/register"
	kubeproxy "k8s.io/kube-proxy/config/v1alpha1"
	kubelet "k8s.io/kubelet/config/v1beta1"
	_ "k8s.io/kubernetes/pkg/features"
)

func main() {
	// The components register these feature gates in their own packages.
	runtime.Must(logs.AddFeatureGates(utilfeature.DefaultMutableFeatureGate))
	runtime.Must(metrics.AddFeatureGates(utilfeature.DefaultMutableFeatureGate))
	runtime.Must(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"fields": map[string]any{
			"kubelet":    describeType(reflect.TypeFor[kubelet.KubeletConfiguration]()),
			"kube-proxy": describeType(reflect.TypeFor[kubeproxy.KubeProxyConfiguration]()),
		},
		"gates": listGates(),
	}))
}

func listGates() map[string]*bool {
	gates := map[string]*bool{}
	for name, gate := range utilfeature.DefaultMutableFeatureGate.GetAll() {
		gates[string(name)] = nil
		if gate.LockToDefault {
			gates[string(name)] = &gate.Default
		}
	}
	return gates
}

func describeType(kind reflect.Type) any {
	switch {
	case kind.Kind() == reflect.Pointer:
		return describeType(kind.Elem())
	case kind == reflect.TypeFor[metav1.Duration]():
		return "duration"
	case reflect.PointerTo(kind).Implements(reflect.TypeFor[json.Unmarshaler]()):
		return "any"
	}
	switch kind.Kind() {
	case reflect.Struct:
		return describeFields(kind)
	case reflect.Slice:
		return []any{describeType(kind.Elem())}
	case reflect.Map:
		return map[string]any{"*": describeType(kind.Elem())}
	case reflect.Bool:
		return "bool"
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64,
		reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return kind.Kind().String()
	case reflect.Float32, reflect.Float64:
		return "float"
	case reflect.String:
		return "text"
	}
	return "any"
}

func describeFields(kind reflect.Type) map[string]any {
	fields := map[string]any{}
	for _, field := range reflect.VisibleFields(kind) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name != "" && name != "-" {
			fields[name] = describeType(field.Type)
		}
	}
	return fields
}
