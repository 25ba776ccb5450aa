// A real node: containerd, the kubelet, the scheduler, kube-proxy and CoreDNS, with images and local volumes.

package main

import (
	"embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// A volume is used once, so this is enough for all scenarios together.
const volumes = 40

//go:embed node
var configuration embed.FS

func hasRealNode() bool { return os.Getenv("NODE_IMAGES") != "" }

func startNode(p *controlPlane, failures chan<- error) error {
	if err := configureNode(p.files); err != nil {
		return err
	}
	start := func(name string, arguments ...string) (*process, error) {
		started, err := p.launch(name, arguments...)
		if err == nil {
			go func() { <-started.ended; failures <- started.failure(errors.New("it has ended")) }()
		}
		return started, err
	}
	containerd, err := start("containerd", "--config=/run/node/containerd.toml")
	if err != nil {
		return err
	}
	if err := errors.Join(importImages(containerd), createVolumes(p.api)); err != nil {
		return err
	}
	kubeconfig, name := "--kubeconfig="+p.files.path("kubeconfig"), "--hostname-override="+nodeName
	var last *process
	for _, command := range [][]string{
		{"kube-scheduler", kubeconfig, "--leader-elect=false", "--secure-port=0"},
		// The size of the table of connections is a setting of the whole machine.
		{"kube-proxy", kubeconfig, name, "--cluster-cidr=" + podRange, "--conntrack-max-per-core=0", "--oom-score-adj=0"},
		{os.Getenv("COREDNS"), "-conf=/run/node/Corefile"},
		{"kubelet", kubeconfig, name, "--node-ip=" + nodeAddress, "--config=/run/node/kubelet.yaml"},
	} {
		if last, err = start(command[0], command[1:]...); err != nil {
			return err
		}
	}
	return last.waitUntil(func() error {
		var node struct{ Spec struct{ Taints []object } }
		if err := p.api.call("GET", "/api/v1/nodes/"+nodeName, nil, &node); err != nil || len(node.Spec.Taints) == 0 {
			return err
		}
		return fmt.Errorf("the node takes no pods: %v", node.Spec.Taints)
	})
}

func configureNode(f files) error {
	variables := map[string]string{
		"NODE_ADDRESS": nodeAddress, "POD_RANGE": podRange, "KUBECONFIG": f.path("kubeconfig"), "CNI_BIN": os.Getenv("CNI_BIN"),
	}
	entries, err := configuration.ReadDir("node")
	err = errors.Join(err, os.Mkdir("/run/node", 0o755))
	for _, entry := range entries {
		template, readErr := configuration.ReadFile("node/" + entry.Name())
		content := os.Expand(string(template), func(name string) string { return variables[name] })
		err = errors.Join(err, readErr, files("/run/node").write(entry.Name(), content))
	}
	return err
}

func importImages(containerd *process) error {
	if err := containerd.waitUntil(func() error { _, err := os.Stat("/run/containerd/containerd.sock"); return err }); err != nil {
		return err
	}
	archives, err := filepath.Glob(filepath.Join(os.Getenv("NODE_IMAGES"), "*.tar"))
	for _, archive := range archives {
		err = errors.Join(err, run(exec.Command("ctr", "--namespace=k8s.io", "images", "import", archive)))
	}
	return err
}

// The volumes are `local`, because `fsGroup` does not apply to a `hostPath`.
func createVolumes(api *client) (err error) {
	for n := range volumes {
		path := fmt.Sprint("/var/lib/volumes/", n)
		volume := fmt.Appendf(nil, `
metadata: {name: volume-%d}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: %s}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
`, n, path)
		err = errors.Join(err, os.MkdirAll(path, 0o755), api.send("POST", "/api/v1/persistentvolumes", "application/yaml", volume, nil))
	}
	return err
}
