// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// These types have those fields of Kubernetes' objects that the tests read.

type metadata struct {
	Name, Namespace, UID       string
	Labels                     map[string]string
	DeletionGracePeriodSeconds *int // set once the object is to be deleted
}

func (m metadata) meta() metadata { return m }

type pod struct {
	metadata `json:"metadata"`
	Spec     struct {
		NodeName                      string
		TerminationGracePeriodSeconds int
		SecurityContext               struct{ RunAsUser, FSGroup int }
		Containers                    []containerSpec
		Volumes                       []struct {
			Name                  string
			PersistentVolumeClaim struct{ ClaimName string }
		}
	}
	Status struct {
		PodIP             string
		ContainerStatuses []containerStatus
	}
}

type containerSpec struct {
	Name, Image string
	Env         []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef     *struct{ FieldPath string }
			SecretKeyRef *struct{ Name, Key string }
		}
	}
	VolumeMounts                                []struct{ Name, MountPath string }
	StartupProbe, ReadinessProbe, LivenessProbe *probe
}

type probe struct {
	HTTPGet struct {
		Path string
		Port int
	}
	InitialDelaySeconds, PeriodSeconds, TimeoutSeconds, SuccessThreshold, FailureThreshold int
}

type containerStatus struct {
	Image          string
	Started, Ready bool
	RestartCount   int
}

func (p pod) path() string { return "/api/v1/namespaces/" + p.Namespace + "/pods/" + p.Name }

func (p pod) status() containerStatus {
	if len(p.Status.ContainerStatuses) == 0 {
		return containerStatus{}
	}
	return p.Status.ContainerStatuses[0]
}

func (p pod) tag() string       { return strings.TrimPrefix(p.Spec.Containers[0].Image, repository+":") }
func (p pod) terminating() bool { return p.DeletionGracePeriodSeconds != nil }
func (p pod) started() bool     { return p.status().Started }

// revision names the template that the pod was made from, whatever its image is now.
func (p pod) revision() string {
	return cmp.Or(p.Labels["pod-template-hash"], p.Labels["controller-revision-hash"])
}

func (p pod) grace() time.Duration {
	return seconds(*cmp.Or(p.DeletionGracePeriodSeconds, &p.Spec.TerminationGracePeriodSeconds))
}

// ready is false for a pod that is about to stop, or to change its image.
func (p pod) ready() bool {
	return p.status().Ready && !p.terminating() && p.status().Image == p.Spec.Containers[0].Image
}

type claim struct {
	metadata `json:"metadata"`
	Spec     struct {
		AccessModes any
		Resources   struct{ Requests any }
	}
}

type endpointSlice struct {
	metadata  `json:"metadata"`
	Endpoints []struct {
		Addresses  []string
		Conditions struct{ Ready bool }
	}
}

// endpoints returns the addresses that a Service's DNS name or proxy uses.
func endpoints(namespace, service string) (ips []string) {
	for _, s := range plane.slices.in(namespace) {
		for _, e := range s.Endpoints {
			if s.Labels["kubernetes.io/service-name"] == service && e.Conditions.Ready {
				ips = append(ips, e.Addresses...)
			}
		}
	}
	slices.Sort(ips)
	return slices.Compact(ips)
}
