package main

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/json"
	"sigs.k8s.io/yaml"
)

// manifests holds the Kubernetes objects of examples/kubernetes.
type manifests struct {
	pipeline corev1.ConfigMap
	service  corev1.Service
	budget   policyv1.PodDisruptionBudget
	servers  appsv1.StatefulSet
	workers  appsv1.Deployment
}

// readManifests decodes the manifests as strictly as the API server can: it rejects fields that are unknown,
// duplicated or in the wrong case.
func readManifests(t *testing.T) *manifests {
	t.Helper()
	m := &manifests{}
	missing := map[string]metav1.Object{
		"v1 ConfigMap": &m.pipeline, "v1 Service": &m.service, "policy/v1 PodDisruptionBudget": &m.budget,
		"apps/v1 StatefulSet": &m.servers, "apps/v1 Deployment": &m.workers,
	}
	paths, err := filepath.Glob(filepath.Join(repoRoot, "examples", "kubernetes", "*"))
	must(t, err)
	for _, path := range paths {
		for document := range strings.SplitSeq(string(readFile(t, path)), "\n---\n") {
			text, err := yaml.YAMLToJSONStrict([]byte(document))
			must(t, err)
			var meta metav1.TypeMeta
			must(t, json.UnmarshalCaseSensitivePreserveInts(text, &meta))
			kind := meta.APIVersion + " " + meta.Kind
			if missing[kind] == nil {
				t.Fatalf("%s has an unexpected %s", path, kind)
			}
			problems, err := json.UnmarshalStrict(text, missing[kind])
			if err != nil || len(problems) > 0 {
				t.Fatalf("%s: %s: %v %v", path, kind, err, problems)
			}
			delete(missing, kind)
		}
	}
	for kind := range missing {
		t.Fatalf("the example has no %s", kind)
	}
	return m
}

// TestManifests checks the settings that TestKubernetes does not exercise.
func TestManifests(t *testing.T) {
	m := readManifests(t)
	server := m.servers.Spec.Template
	worker := m.workers.Spec.Template
	selectsOnly := func(selector *metav1.LabelSelector, wanted, other corev1.PodTemplateSpec) bool {
		s, err := metav1.LabelSelectorAsSelector(selector)
		must(t, err)
		return s.Matches(labels.Set(wanted.Labels)) && !s.Matches(labels.Set(other.Labels))
	}
	claims := map[string]bool{
		"the StatefulSet selects only servers": selectsOnly(m.servers.Spec.Selector, server, worker),
		"the Deployment selects only workers":  selectsOnly(m.workers.Spec.Selector, worker, server),
		"the budget selects only servers":      selectsOnly(m.budget.Spec.Selector, server, worker),
		"the budget keeps the quorum":          m.budget.Spec.MaxUnavailable.IntValue() == 1,
		"the Service is headless":              m.service.Spec.ClusterIP == corev1.ClusterIPNone,
		"the StatefulSet names the Service":    m.servers.Spec.ServiceName == m.service.Name,
	}
	for name, pod := range map[string]corev1.PodSpec{"a server": server.Spec, "a worker": worker.Spec} {
		security := pod.Containers[0].SecurityContext
		claims[name+" has one container"] = len(pod.Containers) == 1 && len(pod.InitContainers) == 0
		claims[name+" is not root"] = *pod.SecurityContext.RunAsNonRoot && *pod.SecurityContext.RunAsUser != 0
		claims[name+" has a read-only root"] = *security.ReadOnlyRootFilesystem
		claims[name+" gains no privileges"] = !*security.AllowPrivilegeEscalation
		claims[name+" has no capabilities"] = slices.Contains(security.Capabilities.Drop, "ALL")
	}
	for claim, holds := range claims {
		if !holds {
			t.Errorf("it is not true that %s", claim)
		}
	}
}
