// test-cluster runs a Kubernetes cluster for tests, in network and process namespaces of its own. The control plane
// is real. So is the node, if it is given images. Otherwise stand-ins do its work, which start sooner.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
)

const usage = `usage: test-cluster run COMMAND...   runs the command in the network of a new cluster
       test-cluster serve            prints "PID DIRECTORY" of a new cluster, and runs it until standard input ends

KUBERNETES_BIN    the directory of etcd, etcdctl, kube-apiserver, kube-controller-manager, kubectl and helm
GATEWAY_API_CRDS  the directory of the CRDs to install

For a real node, with containerd, ctr, runc and iptables on the PATH:
NODE_IMAGES       a directory with its images, as *.tar
CNI_BIN           the directory of the CNI plugins
COREDNS           that program`

// Other threads enter the networks of pods. The first one must stay, because it stands for the process.
func init() { runtime.LockOSThread() }

func main() {
	log.SetPrefix("test-cluster: ")
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	if err := dispatch(os.Args); err != nil {
		if exit, ok := err.(*exec.ExitError); ok {
			os.Exit(max(exit.ExitCode(), 1))
		}
		log.Fatal(err)
	}
}

func dispatch(arguments []string) error {
	switch name := filepath.Base(arguments[0]); {
	case name == "echo":
		return serveEcho()
	case name == "pause":
		time.Sleep(math.MaxInt64)
	case name == "coredns":
		// For the conformance suite, which would have the real one forward to public servers.
		return serveNames(":53", func(string) ([]string, bool) { return nil, true })
	case len(arguments) > 2 && arguments[1] == "run":
		return withCluster(func(pid int, directory string) error { return runInside(pid, directory, arguments[2:]) })
	case len(arguments) == 2 && arguments[1] == "serve":
		return withCluster(func(pid int, directory string) error {
			fmt.Println(pid, directory)
			_, err := io.Copy(io.Discard, os.Stdin)
			return err
		})
	case len(arguments) == 3 && arguments[1] == "init":
		return runCluster(arguments[2])
	}
	return errors.New(usage)
}

// withCluster starts the first process of the cluster. When that one is killed, the kernel ends all others.
func withCluster(use func(pid int, directory string) error) (err error) {
	if os.Getenv("KUBERNETES_BIN") == "" || os.Getenv("GATEWAY_API_CRDS") == "" {
		return errors.New(usage)
	}
	directory, err := os.MkdirTemp("", "troop-kubernetes-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(directory)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)

	first, namespaces := exec.Command(ownPath(), "init", directory), uintptr(syscall.CLONE_NEWNET|syscall.CLONE_NEWPID)
	if hasRealNode() {
		// The shell waits until it is in its cgroups, and stays to reap what containerd leaves.
		first = exec.Command("sh", append([]string{"-c", `read -r _ && unshare --cgroup "$@"; exit`, "sh"}, first.Args...)...)
		namespaces |= syscall.CLONE_NEWNS | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC
	}
	first.Stderr = os.Stderr
	first.SysProcAttr = &syscall.SysProcAttr{Cloneflags: namespaces, Pdeathsig: syscall.SIGKILL}
	input, err := first.StdinPipe()
	if err != nil {
		return err
	}
	output, err := first.StdoutPipe()
	if err != nil {
		return err
	}
	if err := first.Start(); err != nil {
		return fmt.Errorf("cannot make namespaces, which needs root: %w", err)
	}
	groups := cgroups{name: filepath.Base(directory)}
	defer func() {
		_ = first.Process.Kill()
		_ = first.Wait()
		if left := groups.remove(); left != nil {
			err = errors.Join(err, left)
		}
	}()
	if hasRealNode() {
		if err := groups.createFor(first.Process.Pid); err != nil {
			return fmt.Errorf("cannot make cgroups: %w", err)
		}
		fmt.Fprintln(input)
	}

	done := make(chan error, 1)
	go func() {
		if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
			done <- errors.New("the cluster did not start")
			return
		}
		done <- use(first.Process.Pid, directory)
	}()
	select {
	case err := <-done:
		return err
	case received := <-signals:
		return fmt.Errorf("ended by a signal: %v", received)
	}
}

func runInside(pid int, directory string, arguments []string) error {
	// The command gets its signal when this thread ends.
	runtime.LockOSThread()
	network := fmt.Sprintf("--net=/proc/%d/ns/net", pid)
	command := exec.Command("nsenter", append([]string{network, "--"}, arguments...)...)
	command.Stdin, command.Stdout, command.Stderr = os.Stdin, os.Stdout, os.Stderr
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	command.Env = append(os.Environ(),
		"PATH="+os.Getenv("KUBERNETES_BIN")+":"+os.Getenv("PATH"),
		"KUBECONFIG="+filepath.Join(directory, "kubeconfig"),
		"KUBECACHEDIR="+filepath.Join(directory, "cache"),
		"TEST_CLUSTER_DIRECTORY="+directory,
		"NO_PROXY=*", "no_proxy=*")
	return command.Run()
}

// runCluster is the first process of the cluster. It prints a line when everything is ready.
func runCluster(directory string) error {
	if hasRealNode() {
		if err := mountNode(files(directory)); err != nil {
			return err
		}
	}
	if err := setUpNetwork(); err != nil {
		return err
	}
	plane, err := startControlPlane(directory)
	if err != nil {
		return err
	}
	failures := make(chan error)
	services := startServices(plane.api)
	standIn := &kubelet{api: plane.api}
	if hasRealNode() {
		err = startNode(plane, failures)
	} else {
		go func() { failures <- serveNames(nameServer+":53", services.lookUp) }()
		err = errors.Join(standIn.start(), plane.markFresh())
	}
	if err != nil {
		return err
	}
	if err := serveControl(plane, standIn); err != nil {
		return err
	}
	fmt.Println("ready")
	return <-failures
}

func ownPath() string {
	path, err := os.Executable()
	if err != nil {
		log.Fatal(err)
	}
	return path
}

// run returns the output of a command as its error.
func run(command *exec.Cmd) error {
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", command, err, output)
	}
	return nil
}
