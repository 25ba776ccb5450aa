// Package scenarios runs the chart and the manifest with the real image on a real kubelet: ./ci kubelet
package scenarios

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
)

const restart = "kubectl -n $NAME rollout restart statefulset/troop"

func TestInstall(t *testing.T) {
	i := prepare(t)
	i.run(helm("install", chart), "")
	i.waitWhole()
	addresses := i.publish()
	i.hasOnlyItsRights()
	if _, err := i.try(helm("upgrade", chart, "members.replicas=1"), ""); !strings.Contains(fmt.Sprint(err), "3 members are running") {
		t.Fatalf("fewer members were not refused: %v", err)
	}
	defer i.keepChanging(addresses[0])()
	i.underLoad(addresses, restart)
}

func (i installation) hasOnlyItsRights() {
	if err := served("/", i.podAddresses("8001")[0]); !errors.Is(err, syscall.ECONNREFUSED) {
		i.Errorf("other pods reach the Admin API: %v", err)
	}
	i.refusesDrains()
	for _, right := range []string{"-n $NAME get secrets", "-n $SHOP create services"} {
		if answer, _ := i.try("kubectl auth can-i --as=system:serviceaccount:$NAME:troop "+right, ""); answer != "no" {
			i.Errorf("%s: %q", right, answer)
		}
	}
	i.apply(`
apiVersion: v1
kind: Secret
metadata: {namespace: $SHOP, name: users}
stringData: {other: key}`)
	i.change("closed")
	i.kubectl("-n $SHOP annotate ingress/closed nginx.ingress.kubernetes.io/auth-type=basic nginx.ingress.kubernetes.io/auth-secret=users")
	i.eventually("it reads a Secret and writes an Event", func() error {
		if events := i.kubectl("-n $SHOP get events"); !strings.Contains(events, "without the key") {
			return errors.New(events)
		}
		return nil
	})
}

func (i installation) refusesDrains() {
	if err := post(newConnections, i.podAddresses("8007")[0]+"/status/ready?status=draining", "", 403); err != nil {
		i.Error(err)
	}
}

func TestUpgrade(t *testing.T) {
	i := prepare(t)
	edges := "edges.enabled=true,edges.autoscaling.enabled=false,edges.replicas=1"
	waitForEdges := fmt.Sprint("rollout status deployment/troop-edge --timeout=", deadline)
	kept := "get secret/troop-cluster pvc/data-troop-0 -o jsonpath={..uid}{..data.cluster-secret}"
	i.run(helm("install", *releasedChart, edges, "image.tag=released"), "")
	i.waitWhole()
	i.kubectl(waitForEdges)
	addresses, before := i.publish(), i.kubectl(kept)
	i.configureByHand()

	i.underLoad(addresses, helm("upgrade", chart, edges))
	i.kubectl(waitForEdges)
	i.change("upgraded")
	if err := served("/by-hand", i.podAddresses("8000")...); err != nil {
		t.Error(err)
	}
	if i.kubectl(kept) != before {
		t.Error("the secret or a volume was replaced")
	}
	if i.kubectl("get deployment/troop-edge -o jsonpath={..automountServiceAccountToken}") != "false" {
		t.Error("edges have a token")
	}
}

// configureByHand adds a route that only the volumes hold.
func (i installation) configureByHand() {
	i.Helper()
	i.run("kubectl -n $NAME exec -i troop-1 -- troop config apply -", `
_format_version: "3.0"
_info: {select_tags: [by-hand]}
services: [{name: by-hand, url: "http://web.$SHOP.svc.cluster.local", routes: [{name: by-hand, paths: [/by-hand]}]}]`)
	pods := i.podAddresses("8000")
	i.eventually("all members serve /by-hand", func() error { return served("/by-hand", pods...) })
}

func TestWithoutVolumes(t *testing.T) {
	i := prepare(t)
	i.run(helm("install", chart, "members.persistence.enabled=false"), "")
	i.waitWhole()
	if claims := i.kubectl("get pvc -o name"); claims != "" {
		t.Fatal(claims)
	}
	addresses := i.publish()
	i.underLoad(addresses, restart)
	// With and without the first pod, which creates clusters; with and without time to say goodbye.
	for n, pods := range []string{"troop-0 troop-1 --now", "troop-1 troop-2", "troop-0 troop-1 troop-2 --now"} {
		t.Log("deleting", pods)
		i.kubectl("delete pods " + pods)
		i.waitWhole()
		i.change(fmt.Sprint("healed-", n))
		i.eventually("the old routes are served at their addresses", func() error { return served("/web", addresses...) })
	}
}

// As Argo CD does it. A pod that starts after the second rendering must still have the secret of the others.
func TestRenderedTwice(t *testing.T) {
	i := prepare(t)
	render := helm("template", chart)
	first := i.run(render, "")
	i.apply(first)
	i.waitWhole()
	second := i.run(render, "")
	if first != second {
		t.Fatal("the renderings differ")
	}
	i.apply(second)
	i.kubectl("delete pod troop-1")
	i.waitWhole()
	i.noneHasCrashed()
	i.change("web")
}

func TestWebhook(t *testing.T) {
	i := prepare(t)
	i.run(helm("install", chart, "controller.webhook=true"), "")
	if !strings.Contains(i.kubectl("get validatingwebhookconfigurations -o jsonpath={..service.namespace}"), i.name) {
		t.Fatal("the chart has no webhook")
	}
	i.waitWhole()
	plugin := func(field string) string {
		return `
apiVersion: configuration.konghq.com/v1
kind: KongPlugin
metadata: {namespace: $SHOP, name: limit}
plugin: rate-limiting
config: {` + field + `: 5}`
	}
	i.apply(plugin("minute"))
	i.eventually("a misspelt field is refused", func() error {
		_, err := i.try("kubectl apply --server-side --dry-run=server -f -", plugin("minutes"))
		if text := fmt.Sprint(err); !strings.Contains(text, "denied the request") || !strings.Contains(text, "minutes") {
			return fmt.Errorf("the error is %v", err)
		}
		return nil
	})
	i.apply(plugin("hour"))
	i.kubectl("delete statefulset/troop --cascade=foreground")
	i.apply(plugin("minutes"))
}

// The first pod loses its volume, and must join the others instead of creating a second cluster.
func TestManifest(t *testing.T) {
	i := prepare(t)
	manifest, err := os.ReadFile("node/package/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	secret := rand.Text() + rand.Text()
	_, version, _ := strings.Cut(i.run("grep ^appVersion: "+chart+"/Chart.yaml", ""), " ")
	edits := strings.NewReplacer("replace-me", secret, "localhost/troop", "localhost/troop:"+version)
	i.run("kubectl -n $NAME apply -f -", edits.Replace(string(manifest)))
	i.waitWhole()
	i.refusesDrains()
	i.configureByHand()

	i.kubectl("delete pvc/data-troop-0 pod/troop-0 --now")
	i.waitWhole()
	pods := i.podAddresses("8000")
	i.eventually("the route is kept", func() error { return served("/by-hand", pods...) })
	if log := i.kubectl("logs troop-0"); strings.Contains(log, "A NEW CLUSTER") || strings.Contains(log, secret) {
		t.Errorf("it has created a cluster, or logs the secret:\n%s", log)
	}
	// What the image's own check runs in such a container.
	i.kubectl("exec troop-0 -- troop health live --timeout 4s")
}
