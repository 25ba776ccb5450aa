// The fields of Kubernetes' objects that the stand-ins read.

package main

import "fmt"

type metadata struct {
	Namespace, Name, UID       string
	Labels, Annotations        map[string]string
	DeletionTimestamp          string
	DeletionGracePeriodSeconds int
}

type resource struct{ Metadata metadata }

func (r resource) key() string { return r.Metadata.Namespace + "/" + r.Metadata.Name }

// path is that of an object of the core group in the same namespace.
func (r resource) path(plural, name string) string {
	return fmt.Sprintf("/api/v1/namespaces/%s/%s/%s", r.Metadata.Namespace, plural, name)
}

type pod struct {
	resource
	Spec struct {
		NodeName, RestartPolicy string
		Containers              []container
	}
	Status struct {
		PodIP, Message string
		Conditions     []struct{ Type, Status string }
	}
}

type container struct {
	Name, Image    string
	ReadinessProbe *probe
}

type probe struct {
	HTTPGet, TCPSocket *struct {
		Host, Path string
		// A name is accepted, and never passes.
		Port any
	}
	PeriodSeconds, FailureThreshold int
}

type service struct {
	resource
	Spec struct {
		Type, ClusterIP, LoadBalancerIP string
		Ports                           []port
	}
	Status struct {
		LoadBalancer struct{ Ingress []struct{ IP string } }
	}
}

type port struct {
	Name, Protocol string
	Port           int
}

type endpointSlice struct {
	resource
	AddressType string
	Ports       []port
	Endpoints   []struct {
		Addresses  []string
		Hostname   string
		Conditions struct{ Ready *bool }
	}
}
