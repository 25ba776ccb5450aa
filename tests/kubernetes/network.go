// The network of the cluster: a bridge for the pods, and ranges in which every address is local. There is no route to
// anything else.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
)

const (
	nodeAddress  = "10.244.0.1"
	serviceRange = "10.96.0.0/16"
	apiService   = "10.96.0.1"
	nameServer   = "10.96.0.10"
	// Of a real node.
	podRange = "10.246.0.0/16"
	// For servers that a test runs itself. EndpointSlices refuse loopback addresses.
	hostRange     = "10.245.0.0/16"
	balancerRange = "192.0.2.0/24"
)

func setUpNetwork() error {
	return run(ip(
		"link set lo up",
		// Without an address of its own, a bridge changes it when pods come and go.
		"link add pods address 02:00:00:00:00:01 type bridge",
		"address add "+nodeAddress+"/16 dev pods",
		"link set pods up",
		"route add local "+serviceRange+" dev lo",
		"route add local "+hostRange+" dev lo",
		"route add local "+balancerRange+" dev lo",
	))
}

func ip(commands ...string) *exec.Cmd {
	command := exec.Command("ip", "-batch", "-")
	command.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	return command
}

// A sandbox is the network of a pod: a thread in a namespace of its own, which the processes that it starts inherit.
type sandbox struct {
	address string
	link    string
	work    chan func()
}

var sandboxes atomic.Uint32

func newSandbox() (*sandbox, error) {
	number := sandboxes.Add(1)
	s := &sandbox{
		address: fmt.Sprintf("10.244.%d.%d", 1+number/250, 1+number%250),
		link:    fmt.Sprintf("pod%d", number),
		work:    make(chan func()),
	}
	cluster, err := os.Open("/proc/self/ns/net")
	if err != nil {
		return nil, err
	}
	defer cluster.Close()
	go func() {
		// Never unlocked, so the thread ends with the goroutine.
		runtime.LockOSThread()
		for work := range s.work {
			work()
		}
	}()
	err = s.do(func() error {
		if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
			return err
		}
		command := ip(
			"link set lo up",
			"link add eth0 type veth peer name "+s.link+" netns /proc/self/fd/3",
			"address add "+s.address+"/16 dev eth0",
			"link set eth0 up",
			"route add default via "+nodeAddress,
		)
		command.ExtraFiles = []*os.File{cluster}
		return run(command)
	})
	if err == nil {
		err = run(ip("link set " + s.link + " master pods up"))
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *sandbox) do(work func() error) error {
	result := make(chan error)
	s.work <- func() { result <- work() }
	return <-result
}

// close lets the namespace end, and its link with it.
func (s *sandbox) close() { close(s.work) }
