// The real programs: etcd, kube-apiserver and kube-controller-manager.

package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	apiAddress = "127.0.0.1:6443"
	// Long enough for a machine that is busy with other tests.
	startTimeout = 5 * time.Minute
)

type controlPlane struct {
	files                        files
	api                          *client
	faults                       *faultProxy
	etcd, apiServer, controllers *process
	// What etcd held before the first test.
	fresh map[string]string
}

func startControlPlane(directory string) (*controlPlane, error) {
	p := &controlPlane{files: files(directory)}
	err := p.files.writeCredentials()
	if err != nil {
		return nil, err
	}
	if p.api, err = newClient(p.files); err != nil {
		return nil, err
	}
	p.faults = newFaultProxy(p.files, p.api.http.Transport)
	// Installing the CRDs costs as much as all the rest, so the first start keeps a snapshot for later ones.
	inputs := sha256.Sum256(fmt.Append(nil, os.Getenv("KUBERNETES_BIN"), os.Getenv("GATEWAY_API_CRDS"), hasRealNode()))
	prepared := fmt.Sprintf("%s-%x.db", ownPath(), inputs[:6])
	if _, err := os.Stat(prepared); err == nil {
		return p, p.restore(prepared)
	}
	for _, step := range []func() error{p.startEtcd, p.startAPIServer, p.installCRDs} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	unfinished := prepared + "." + filepath.Base(directory)
	if err := errors.Join(saveSnapshot(unfinished), os.Rename(unfinished, prepared)); err != nil {
		return nil, err
	}
	return p, p.start()
}

// restore does what an administrator does with a backup.
func (p *controlPlane) restore(snapshot string) error {
	p.kill()
	p.etcd.kill()
	if err := errors.Join(os.RemoveAll(p.files.path("etcd")), restoreSnapshot(snapshot, p.files.path("etcd"))); err != nil {
		return err
	}
	if err := p.startEtcd(); err != nil {
		return err
	}
	return p.start()
}

// kill leaves etcd running. The controllers go too, because they would take a minute to come back by themselves.
func (p *controlPlane) kill() {
	p.apiServer.kill()
	p.controllers.kill()
	p.faults.stop()
}

// start starts what kill has ended.
func (p *controlPlane) start() (err error) {
	// First, so that its clients meet the API server while that is still starting.
	if err := p.faults.start(); err != nil {
		return err
	}
	if err := p.startAPIServer(); err != nil || p.controllers.isRunning() {
		return err
	}
	controllers := "deployment,replicaset,endpointslice,endpointslicemirroring,namespace,garbagecollector,serviceaccount"
	if hasRealNode() {
		controllers = "*"
	}
	p.controllers, err = p.launch("kube-controller-manager",
		"--kubeconfig="+p.files.path("kubeconfig"), "--leader-elect=false", "--secure-port=0",
		"--kube-api-qps=1000", "--kube-api-burst=1000",
		"--controllers="+controllers, "--root-ca-file="+p.files.path("ca.crt"), "--flex-volume-plugin-dir="+p.files.path("plugins"))
	if err != nil {
		return err
	}
	return p.controllers.waitUntil(func() error {
		return p.api.call("GET", "/api/v1/namespaces/default/serviceaccounts/default", nil, nil)
	})
}

func (p *controlPlane) startEtcd() (err error) {
	p.etcd, err = p.launch("etcd", "--data-dir="+p.files.path("etcd"), "--unsafe-no-fsync", "--max-txn-ops=100000",
		"--max-request-bytes=33554432", "--listen-peer-urls=http://127.0.0.1:2380",
		"--listen-client-urls="+etcdURL, "--advertise-client-urls="+etcdURL)
	if err != nil {
		return err
	}
	return p.etcd.waitUntil(func() error { _, err := storedKeys(); return err })
}

func (p *controlPlane) startAPIServer() (err error) {
	if p.apiServer.isRunning() {
		return nil
	}
	key := p.files.path("server.key")
	arguments := []string{"--etcd-servers=" + etcdURL,
		"--secure-port=6443", "--advertise-address=" + nodeAddress, "--service-cluster-ip-range=" + serviceRange,
		"--tls-cert-file=" + p.files.path("server.crt"), "--tls-private-key-file=" + key,
		"--token-auth-file=" + p.files.path("tokens.csv"), "--authorization-mode=RBAC",
		"--service-account-key-file=" + key, "--service-account-signing-key-file=" + key,
		"--service-account-issuer=https://kubernetes.default.svc", "--kubelet-preferred-address-types=InternalIP",
		"--enable-priority-and-fairness=false", "--feature-gates=APIServerIdentity=false", "--profiling=false",
	}
	if !hasRealNode() {
		arguments = append(arguments, "--bind-address=127.0.0.1", "--endpoint-reconciler-type=none",
			"--disable-admission-plugins=ServiceAccount,TaintNodesByCondition,StorageObjectInUseProtection,LimitRanger,"+
				"ResourceQuota,ValidatingAdmissionPolicy,MutatingAdmissionPolicy,ValidatingAdmissionWebhook,MutatingAdmissionWebhook")
	}
	p.apiServer, err = p.launch("kube-apiserver", arguments...)
	if err != nil {
		return err
	}
	return p.apiServer.waitUntil(func() error {
		if err := p.api.call("GET", "/readyz", nil, nil); err != nil {
			return err
		}
		return p.api.call("GET", "/api/v1/namespaces/default/services/kubernetes", nil, nil)
	})
}

func (p *controlPlane) installCRDs() error {
	const collection = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	paths, _ := filepath.Glob(filepath.Join(os.Getenv("GATEWAY_API_CRDS"), "gateway.networking.k8s.io_*.yaml"))
	// An admission policy, not a CRD.
	paths = slices.DeleteFunc(paths, func(path string) bool { return strings.Contains(filepath.Base(path), "_vap_") })
	if len(paths) == 0 {
		return errors.New("GATEWAY_API_CRDS has no CRDs of the Gateway API")
	}
	for _, path := range paths {
		manifest, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		var created struct {
			Spec struct {
				Group string
				Names struct{ Plural string }
			}
		}
		if err := p.api.send("POST", collection, "application/yaml", manifest, &created); err != nil {
			return err
		}
		objects := "/apis/" + created.Spec.Group + "/v1/" + created.Spec.Names.Plural
		if err := p.apiServer.waitUntil(func() error { return p.api.call("GET", objects, nil, nil) }); err != nil {
			return err
		}
	}
	return nil
}

func (p *controlPlane) launch(name string, arguments ...string) (*process, error) {
	command := exec.Command(tool(name), arguments...)
	// With the default of 100, collecting garbage is a third of the start.
	command.Env = []string{"GOGC=400", "PATH=" + os.Getenv("PATH")}
	output, err := os.Create(p.files.path(filepath.Base(name) + ".log"))
	if err != nil {
		return nil, err
	}
	defer output.Close()
	command.Stdout, command.Stderr = output, output
	return startProcess(command, output.Name())
}

// tool looks in KUBERNETES_BIN before the PATH.
func tool(name string) string {
	if path, err := exec.LookPath(filepath.Join(os.Getenv("KUBERNETES_BIN"), name)); err == nil {
		return path
	}
	return name
}
