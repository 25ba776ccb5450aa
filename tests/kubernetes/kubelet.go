// The stand-in for the scheduler and the kubelet: it binds every pod to the one node, runs it, and reports its status.
// Its only image is `echo`, as a process with a network of its own.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	nodeName = "test"
	// A pod with this annotation stands for a process that a test runs itself at that address. It is only probed.
	addressAnnotation = "test-cluster/address"
	stepInterval      = 100 * time.Millisecond
	// Grows by this with each start of a container.
	restartDelay = time.Second
	// Not that of the probe: on a busy machine, no pod would stay ready.
	probeTimeout = 30 * time.Second
)

type kubelet struct {
	api  *client
	pods *collection[pod]
	// By the id of the pod.
	workers sync.Map
}

func (k *kubelet) start() error {
	changed := make(chan struct{}, 1)
	k.pods = watch[pod](k.api, "/api/v1/pods", changed)
	go func() {
		for range changed {
			for _, p := range k.pods.list() {
				if _, known := k.workers.LoadOrStore(p.Metadata.UID, true); !known {
					go (&podWorker{kubelet: k, pod: p}).run()
				}
			}
		}
	}()
	return k.api.call("POST", "/api/v1/nodes", object{
		"metadata": object{"name": nodeName},
		"status": object{
			"addresses":  []object{{"type": "InternalIP", "address": nodeAddress}},
			"conditions": []object{{"type": "Ready", "status": "True"}},
		},
	}, nil)
}

// clear waits until all pods have ended.
func (k *kubelet) clear() error {
	for until := time.Now().Add(startTimeout); time.Now().Before(until); time.Sleep(stepInterval) {
		isIdle := true
		for range k.workers.Range {
			isIdle = false
		}
		if isIdle {
			return nil
		}
	}
	return errors.New("pods do not end")
}

type podWorker struct {
	*kubelet
	pod     pod
	sandbox *sandbox
	process *process

	starts, probeFailures        int
	nextStart, nextProbe, killAt time.Time
	isReady                      bool
	message                      string
}

func (w *podWorker) run() {
	defer w.workers.Delete(w.pod.Metadata.UID)
	for ; ; time.Sleep(stepInterval) {
		current, ok := w.pods.get(w.pod.key())
		if !ok || current.Metadata.UID != w.pod.Metadata.UID {
			break
		}
		w.pod = current
		// The next step repeats a request that has failed.
		_ = w.step()
	}
	w.process.kill()
	if w.sandbox != nil {
		w.sandbox.close()
	}
}

func (w *podWorker) step() error {
	meta := w.pod.Metadata
	path := w.pod.path("pods", meta.Name)
	switch isDeleted := meta.DeletionTimestamp != ""; {
	case w.pod.Spec.NodeName == "":
		return w.api.call("POST", path+"/binding", object{"metadata": object{"name": meta.Name}, "target": object{"name": nodeName}}, nil)
	case isDeleted && !w.process.isRunning():
		return w.api.call("DELETE", path, object{"gracePeriodSeconds": 0, "preconditions": object{"uid": meta.UID}}, nil)
	case isDeleted && w.killAt.IsZero():
		w.killAt = time.Now().Add(time.Duration(meta.DeletionGracePeriodSeconds) * time.Second)
		_ = w.process.command.Process.Signal(syscall.SIGTERM)
	case isDeleted && time.Now().After(w.killAt):
		w.process.kill()
	case w.isRunByTest() || w.process.isRunning() || time.Now().Before(w.nextStart):
	case w.starts == 0 || w.pod.Spec.RestartPolicy == "Always":
		w.isReady, w.message, w.nextStart = false, "", time.Now().Add(time.Duration(w.starts+1)*restartDelay)
		if err := w.start(); err != nil {
			w.message = err.Error()
		}
	}
	w.updateReadiness()
	return w.report(path)
}

func (w *podWorker) isRunByTest() bool { return w.pod.Metadata.Annotations[addressAnnotation] != "" }

func (w *podWorker) address() string {
	if w.sandbox != nil {
		return w.sandbox.address
	}
	return w.pod.Metadata.Annotations[addressAnnotation]
}

func (w *podWorker) start() (err error) {
	if w.pod.Spec.Containers[0].Image != "echo" {
		return errors.New("other images than echo need a real node")
	}
	if w.sandbox == nil {
		if w.sandbox, err = newSandbox(); err != nil {
			return err
		}
	}
	command := &exec.Cmd{Path: ownPath(), Args: []string{"echo"}, Env: []string{"HOSTNAME=" + w.pod.Metadata.Name}}
	return w.sandbox.do(func() error {
		if w.process, err = startProcess(command, ""); err == nil {
			w.starts++
		}
		return err
	})
}

func (w *podWorker) updateReadiness() {
	probe := w.pod.Spec.Containers[0].ReadinessProbe
	switch {
	case !w.isRunByTest() && !w.process.isRunning():
		w.isReady = false
	case probe == nil:
		w.isReady = true
	case time.Now().Before(w.nextProbe):
	case w.passes(probe):
		w.isReady, w.probeFailures = true, 0
		w.nextProbe = time.Now().Add(time.Duration(probe.PeriodSeconds) * time.Second)
	case w.isReady:
		w.probeFailures++
		w.isReady = w.probeFailures < probe.FailureThreshold
		w.nextProbe = time.Now().Add(time.Duration(probe.PeriodSeconds) * time.Second)
	default:
		// More often than the probe says, so that tests wait less.
		w.nextProbe = time.Now().Add(3 * stepInterval)
	}
}

var probeClient = http.Client{Timeout: probeTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

func (w *podWorker) passes(probe *probe) bool {
	target := cmp.Or(probe.HTTPGet, probe.TCPSocket)
	if target == nil {
		w.message = "only httpGet and tcpSocket probes are supported"
		return false
	}
	address := net.JoinHostPort(cmp.Or(target.Host, w.address()), fmt.Sprint(target.Port))
	if probe.TCPSocket != nil {
		connection, err := net.DialTimeout("tcp", address, probeTimeout)
		return err == nil && connection.Close() == nil
	}
	response, err := probeClient.Get("http://" + address + target.Path)
	return err == nil && response.Body.Close() == nil && response.StatusCode < 400
}

func (w *podWorker) report(path string) error {
	ready := map[bool]string{true: "True", false: "False"}[w.isReady]
	status := w.pod.Status
	hasCondition := slices.Contains(status.Conditions, struct{ Type, Status string }{"Ready", ready})
	if hasCondition && status.PodIP == w.address() && status.Message == w.message {
		return nil
	}
	now := time.Now().UTC().Format(time.RFC3339)
	next := object{
		"phase":      "Pending",
		"message":    w.message,
		"conditions": []object{{"type": "Ready", "status": ready, "lastTransitionTime": now}},
	}
	if address := w.address(); address != "" {
		next["podIP"], next["podIPs"] = address, []object{{"ip": address}}
	}
	if w.starts > 0 || w.isRunByTest() {
		container := w.pod.Spec.Containers[0]
		next["phase"] = "Running"
		next["containerStatuses"] = []object{{
			"name": container.Name, "image": container.Image, "ready": w.isReady,
			"restartCount": max(w.starts-1, 0), "state": object{"running": object{"startedAt": now}},
		}}
	}
	return w.api.call("PATCH", path+"/status", object{"metadata": object{"uid": w.pod.Metadata.UID}, "status": next}, nil)
}
