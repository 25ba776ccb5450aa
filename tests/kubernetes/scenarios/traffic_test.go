// Routes to the application, and requests and changes that go on while pods are replaced.

package scenarios

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"
)

// How long one ready pod may lack a route that another one serves. Far less than DNS remembers an old address.
const maxLag = 5 * time.Second

var newConnections = &http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// post is for all requests, because Go would hide the failure of a GET by repeating it.
func post(client *http.Client, target, body string, status int) error {
	response, err := client.Post("http://"+target, "application/yaml", strings.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode != status {
		return fmt.Errorf("%s: %s: %q", target, response.Status, text)
	}
	return err
}

func served(path string, addresses ...string) (err error) {
	for _, address := range addresses {
		err = cmp.Or(err, post(newConnections, address+path, "", 200))
	}
	return err
}

// addIngress uses the test cluster's plain port, which costs far less than kubectl.
func (i installation) addIngress(name string) error {
	return post(newConnections, "127.0.0.1:6080/apis/networking.k8s.io/v1/namespaces/"+i.shop+"/ingresses", fmt.Sprintf(`
metadata: {name: %s}
spec:
  ingressClassName: %s
  rules: [{http: {paths: [{path: /%[1]s, pathType: Exact, backend: {service: {name: web, port: {number: 80}}}}]}}]`, name, i.name), 201)
}

// change waits until each member serves a new Ingress.
func (i installation) change(name string) {
	i.Helper()
	if err := i.addIngress(name); err != nil {
		i.Fatal(err)
	}
	pods := i.podAddresses("8000")
	i.eventually("all members serve /"+name, func() error { return served("/"+name, pods...) })
}

// publish returns the addresses of an Ingress and of a Gateway, once both serve /web.
func (i installation) publish() (addresses []string) {
	i.Helper()
	i.apply(`
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {namespace: $SHOP, name: web}
spec: {gatewayClassName: $NAME, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: $SHOP, name: web}
spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: web, port: 80}]}]}`)
	i.change("web")
	i.kubectl(fmt.Sprint("-n $SHOP wait gateway/web --for=condition=Programmed --timeout=", deadline))
	i.eventually("both load balancers lead to the application", func() error {
		addresses = strings.Fields(i.kubectl("-n $SHOP get ingress/web gateway/web -o jsonpath={.items[*].status..['ip','value']}"))
		if len(addresses) != 2 {
			return fmt.Errorf("addresses: %v", addresses)
		}
		return served("/web", addresses...)
	})
	return addresses
}

// repeat runs the attempt until the returned function is called. None may fail.
func (i installation) repeat(what string, pause time.Duration, attempt func() error) (stop func()) {
	running, cancel := context.WithCancel(i.Context())
	var done sync.WaitGroup
	done.Go(func() {
		count, failed := 0, 0
		for ; running.Err() == nil; time.Sleep(pause) {
			count++
			if err := attempt(); err != nil {
				if failed++; failed <= 3 {
					i.Errorf("%s: %s: %v", time.Now().UTC().Format(time.TimeOnly), what, err)
				}
			}
		}
		i.Logf("%s: %d of %d failed", what, failed, count)
	})
	return func() { cancel(); done.Wait() }
}

// underLoad runs the command and waits for the new pods, during requests on new and on kept connections.
func (i installation) underLoad(addresses []string, command string) {
	i.Helper()
	kept := &http.Client{Timeout: newConnections.Timeout, Transport: &http.Transport{}}
	for _, address := range addresses {
		for kind, client := range map[string]*http.Client{"new": newConnections, "kept": kept} {
			what := fmt.Sprintf("requests to %s on %s connections", address, kind)
			defer i.repeat(what, 100*time.Millisecond, func() error { return post(client, address+"/web", "", 200) })()
		}
	}
	i.noneHasCrashed()
	i.run(command, "")
	i.waitWhole()
	i.noneHasCrashed()
}

// keepChanging adds Ingresses. Once one is served, it must soon be served whichever pod the load balancer picks.
func (i installation) keepChanging(address string) (stop func()) {
	return i.repeat("changes", time.Second, func() error {
		start := time.Now()
		name := fmt.Sprint("change-", start.UnixMilli())
		if err := i.addIngress(name); err != nil {
			return err
		}
		var firstServed time.Time
		for inARow := 0; inARow < 15; time.Sleep(100 * time.Millisecond) {
			sent := time.Now()
			switch err := served("/"+name, address); {
			case err == nil:
				inARow, firstServed = inARow+1, cmp.Or(firstServed, time.Now())
			case !firstServed.IsZero() && sent.Sub(firstServed) > maxLag:
				return fmt.Errorf("%v after another pod served it: %w", maxLag, err)
			case time.Since(start) > deadline:
				return err
			default:
				inARow = 0
			}
		}
		return nil
	})
}
