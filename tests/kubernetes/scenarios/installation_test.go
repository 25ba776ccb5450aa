// One installation of troop, with a namespace for itself and one for an application. Several run side by side.

package scenarios

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	chart = "node/package/chart"
	// For any one step, on a busy machine.
	deadline = 6 * time.Minute
)

var (
	releasedChart = flag.String("released-chart", "", "the chart of the latest release")
	logs          = flag.String("logs", "", "where the logs of all pods go")
	members       = []string{"troop-0", "troop-1", "troop-2"}
)

func TestMain(m *testing.M) {
	flag.Parse()
	if flag.Lookup("test.list").Value.String() == "" && os.Getenv("TEST_CLUSTER_DIRECTORY") == "" {
		log.Fatal("this would change the cluster of your kubeconfig: run ./ci kubelet")
	}
	m.Run()
}

type installation struct {
	*testing.T
	// Of its namespace and its classes.
	name string
	// The namespace of the application.
	shop string
}

func prepare(t *testing.T) installation {
	t.Parallel()
	name := strings.ToLower(strings.TrimPrefix(t.Name(), "Test"))
	i := installation{t, name, name + "-shop"}
	i.apply(`
apiVersion: v1
kind: Namespace
metadata: {name: $NAME, labels: {pod-security.kubernetes.io/enforce: restricted}}
---
apiVersion: v1
kind: Namespace
metadata: {name: $SHOP}
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: $SHOP, name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: echo, image: "localhost/echo:test"}]}
---
apiVersion: v1
kind: Service
metadata: {namespace: $SHOP, name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}`)
	go i.keepLogs()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the logs of the pods are in %s\n%s\n%s", *logs, i.kubectl("get pods -o wide"), i.kubectl("events --types=Warning"))
		}
		i.kubectl("delete statefulsets,deployments --all --wait=false")
	})
	return i
}

// keepLogs copies them as they grow, because the kubelet removes those of deleted pods.
func (i installation) keepLogs() {
	copies := map[string][2]*os.File{}
	_ = os.MkdirAll(*logs, 0o755)
	for ; ; time.Sleep(time.Second) {
		paths, _ := filepath.Glob(filepath.Join(os.Getenv("TEST_CLUSTER_DIRECTORY"), "var/log/pods", i.name+"_*/*/*.log"))
		for _, path := range paths {
			if copies[path][0] == nil {
				pod := strings.Split(filepath.Base(filepath.Join(path, "../..")), "_")[1]
				from, _ := os.Open(path)
				to, _ := os.Create(fmt.Sprintf("%s/%s_%02d_%s.log", *logs, i.name, len(copies), pod))
				copies[path] = [2]*os.File{from, to}
			}
		}
		for _, files := range copies {
			_, _ = files[1].ReadFrom(files[0])
		}
	}
}

func (i installation) expand(text string) string {
	return strings.NewReplacer("$NAME", i.name, "$SHOP", i.shop).Replace(text)
}

// try runs a command whose words have no spaces.
func (i installation) try(line, input string) (string, error) {
	words := strings.Fields(i.expand(line))
	command := exec.Command(words[0], words[1:]...)
	command.Stdin = strings.NewReader(i.expand(input))
	output, err := command.Output()
	if exit, ok := err.(*exec.ExitError); ok {
		err = fmt.Errorf("%v: %w: %s%s", words, err, output, exit.Stderr)
	}
	return strings.TrimSpace(string(output)), err
}

func (i installation) run(line, input string) string {
	i.Helper()
	output, err := i.try(line, input)
	if err != nil {
		i.Fatal(err)
	}
	return output
}

func (i installation) kubectl(line string) string {
	i.Helper()
	return i.run("kubectl -n $NAME "+line, "")
}

func (i installation) apply(objects string) {
	i.Helper()
	i.run("kubectl apply --server-side -f -", objects)
}

// helm returns a command. Its values keep the installations apart, and let all fit on one node.
func helm(verb, chart string, values ...string) string {
	return fmt.Sprintf("helm -n $NAME %s troop %s --set %s", verb, chart, strings.Join(append(values,
		"controller.name=troop.internal/$NAME,controller.namespaces={$SHOP},ingressClass.name=$NAME,gatewayClass.name=$NAME",
		"settings.workers=1,members.resources.requests.cpu=10m,edges.resources.requests.cpu=10m"), ","))
}

func (i installation) eventually(what string, check func() error) {
	i.Helper()
	for start := time.Now(); ; time.Sleep(2 * time.Second) {
		if err := check(); err == nil {
			i.Logf("%s: after %.0f s", what, time.Since(start).Seconds())
			return
		} else if time.Since(start) > deadline {
			i.Fatalf("%s: NOT after %v: %v", what, deadline, err)
		}
	}
}

// waitWhole waits until all members are new and ready, and are the three voters of one cluster.
func (i installation) waitWhole() {
	i.Helper()
	start := time.Now()
	i.kubectl(fmt.Sprint("rollout status statefulset/troop --timeout=", deadline))
	i.Logf("rolled out: after %.0f s", time.Since(start).Seconds())
	i.eventually("one cluster of three voters", func() error {
		var roles []string
		for _, pod := range members {
			var status struct {
				Role    string
				Members []struct{ Role string }
				Verdict struct{ Tolerates int }
			}
			output, err := i.try("kubectl -n $NAME exec "+pod+" -- troop status --output json", "")
			if err := cmp.Or(err, json.Unmarshal([]byte(output), &status)); err != nil {
				return err
			}
			listed := slices.DeleteFunc(status.Members, func(member struct{ Role string }) bool { return member.Role == "edge" })
			if len(listed) != len(members) || status.Verdict.Tolerates != 1 {
				return fmt.Errorf("%s: %s", pod, output)
			}
			roles = append(roles, status.Role)
		}
		if strings.Count(fmt.Sprint(roles), "leader") != 1 {
			return fmt.Errorf("roles: %v", roles)
		}
		return nil
	})
}

func (i installation) noneHasCrashed() {
	i.Helper()
	if codes := i.kubectl("get pods -o jsonpath={..lastState.terminated.exitCode}"); codes != "" {
		i.Errorf("containers have ended with %s", codes)
	}
}

func (i installation) podAddresses(port string) (addresses []string) {
	for ip := range strings.FieldsSeq(i.kubectl("get pods -o jsonpath={.items[*].status.podIP} " + strings.Join(members, " "))) {
		addresses = append(addresses, ip+":"+port)
	}
	return addresses
}
