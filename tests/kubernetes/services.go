// The stand-in for kube-proxy and a cloud's load balancers: the addresses of Services lead to their ready endpoints.
// Beside a real node it only assigns the addresses of load balancers.

package main

import (
	"fmt"
	"log"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// The addresses of balancerRange above this one are given only to Services that ask for them.
const lastDynamicAddress = 199

// Each change is a pass over all Services. Without a pause, thousands of them would take a core from a benchmark.
const pausePerService = 50 * time.Microsecond

type services struct {
	api        *client
	services   *collection[service]
	slices     *collection[endpointSlice]
	forwarders map[frontend]*forwarder
	// The addresses of load balancers, by the ids of their Services.
	assigned     map[string]string
	lastAssigned int
}

func startServices(api *client) *services {
	changed := make(chan struct{}, 1)
	s := &services{
		api:        api,
		services:   watch[service](api, "/api/v1/services", changed),
		slices:     watch[endpointSlice](api, "/apis/discovery.k8s.io/v1/endpointslices", changed),
		forwarders: map[frontend]*forwarder{},
	}
	go func() {
		for range changed {
			all := s.services.list()
			s.assignAddresses(all)
			if !hasRealNode() {
				s.forward(all)
			}
			if s.report(all) != nil {
				time.AfterFunc(time.Second, func() { notify(changed) })
			}
			time.Sleep(time.Duration(len(all)) * pausePerService)
		}
	}()
	return s
}

func (s *services) assignAddresses(all []service) {
	assigned, taken := map[string]string{}, map[string]bool{}
	give := func(to service, address string) {
		isWanted := to.Spec.Type == "LoadBalancer" && assigned[to.Metadata.UID] == "" &&
			(to.Spec.LoadBalancerIP == "" || to.Spec.LoadBalancerIP == address)
		parsed, _ := netip.ParseAddr(address)
		if isWanted && !taken[address] && netip.MustParsePrefix(balancerRange).Contains(parsed) {
			assigned[to.Metadata.UID], taken[address] = address, true
		}
	}
	for _, service := range all {
		give(service, s.assigned[service.Metadata.UID])
	}
	for _, service := range all {
		give(service, service.Spec.LoadBalancerIP)
		needsAny := service.Spec.Type == "LoadBalancer" && service.Spec.LoadBalancerIP == ""
		for attempts := 0; needsAny && assigned[service.Metadata.UID] == "" && attempts < lastDynamicAddress; attempts++ {
			s.lastAssigned = s.lastAssigned%lastDynamicAddress + 1
			give(service, fmt.Sprintf("192.0.2.%d", s.lastAssigned))
		}
	}
	s.assigned = assigned
}

// forward listens only where there is an endpoint, so other connections are refused, as they are by kube-proxy.
func (s *services) forward(all []service) {
	wanted := map[frontend][]string{{"TCP", apiService + ":443"}: {apiAddress}}
	slices := s.slicesByService()
	for _, service := range all {
		for _, port := range service.Spec.Ports {
			backends := readyBackends(slices[service.key()], port)
			for _, address := range []string{service.Spec.ClusterIP, s.assigned[service.Metadata.UID]} {
				if len(backends) > 0 && net.ParseIP(address) != nil {
					wanted[frontend{port.Protocol, net.JoinHostPort(address, strconv.Itoa(port.Port))}] = backends
				}
			}
		}
	}
	for front, forwarder := range s.forwarders {
		if wanted[front] == nil {
			forwarder.socket.Close()
			delete(s.forwarders, front)
		}
	}
	for front, backends := range wanted {
		if forwarder := s.forwarders[front]; forwarder != nil {
			forwarder.backends.Store(&backends)
		} else if forwarder, err := startForwarder(front, backends); err == nil {
			s.forwarders[front] = forwarder
		} else {
			log.Print(err)
		}
	}
}

func (s *services) slicesByService() map[string][]endpointSlice {
	found := map[string][]endpointSlice{}
	for _, slice := range s.slices.list() {
		if slice.AddressType == "IPv4" {
			key := slice.Metadata.Namespace + "/" + slice.Metadata.Labels["kubernetes.io/service-name"]
			found[key] = append(found[key], slice)
		}
	}
	return found
}

func readyBackends(slices []endpointSlice, of port) (backends []string) {
	for _, slice := range slices {
		for _, port := range slice.Ports {
			if port.Name == of.Name && port.Protocol == of.Protocol {
				for _, address := range slice.readyAddresses("") {
					backends = append(backends, net.JoinHostPort(address, strconv.Itoa(port.Port)))
				}
			}
		}
	}
	return backends
}

// readyAddresses returns those of one hostname, or all.
func (slice endpointSlice) readyAddresses(hostname string) (addresses []string) {
	for _, endpoint := range slice.Endpoints {
		if ready := endpoint.Conditions.Ready; (ready == nil || *ready) && (hostname == "" || hostname == endpoint.Hostname) {
			addresses = append(addresses, endpoint.Addresses[0])
		}
	}
	return addresses
}

func (s *services) report(all []service) (failure error) {
	for _, service := range all {
		reported, address := "", s.assigned[service.Metadata.UID]
		for _, ingress := range service.Status.LoadBalancer.Ingress {
			reported = ingress.IP
		}
		if reported == address {
			continue
		}
		ingress := []object{}
		if address != "" {
			ingress = append(ingress, object{"ip": address})
		}
		status := object{"status": object{"loadBalancer": object{"ingress": ingress}}}
		if err := s.api.call("PATCH", service.path("services", service.Metadata.Name)+"/status", status, nil); err != nil {
			failure = err
		}
	}
	return failure
}

// lookUp resolves [HOSTNAME.]SERVICE.NAMESPACE.svc.cluster.local.
func (s *services) lookUp(name string) (addresses []string, exists bool) {
	name, isLocal := strings.CutSuffix(name, ".svc.cluster.local")
	labels := strings.Split(name, ".")
	if len(labels) == 2 {
		labels = append([]string{""}, labels...)
	}
	if !isLocal || len(labels) != 3 {
		return nil, false
	}
	hostname, key := labels[0], labels[2]+"/"+labels[1]
	if service, _ := s.services.get(key); hostname == "" && net.ParseIP(service.Spec.ClusterIP) != nil {
		return []string{service.Spec.ClusterIP}, true
	}
	for _, slice := range s.slicesByService()[key] {
		addresses = append(addresses, slice.readyAddresses(hostname)...)
	}
	return addresses, len(addresses) > 0
}
