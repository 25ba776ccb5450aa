// The cgroups of a real node: a new one in each hierarchy, which the node sees as the root.

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
)

const cgroupRoot = "/sys/fs/cgroup"

type cgroups struct {
	name    string
	parents []*os.File
}

// hierarchies returns the mount options of each hierarchy of cgroup v1. With v2 alone there is none.
func hierarchies() (all []string) {
	own, _ := os.ReadFile("/proc/self/cgroup")
	for line := range strings.Lines(string(own)) {
		if controllers := strings.Split(line, ":")[1]; controllers != "" {
			all = append(all, controllers)
		}
	}
	return all
}

// mountHierarchies must run in mount and cgroup namespaces of its own.
func mountHierarchies() (paths []string, err error) {
	if err := syscall.Mount("tmpfs", cgroupRoot, "tmpfs", 0, ""); err != nil {
		return nil, err
	}
	for _, options := range hierarchies() {
		path := filepath.Join(cgroupRoot, strings.TrimPrefix(options, "name="))
		err = errors.Join(err, os.Mkdir(path, 0o755), syscall.Mount("cgroup", path, "cgroup", 0, options))
		paths = append(paths, path)
	}
	return paths, err
}

// openParents takes the cgroups of this process, so that its limits hold for the node too. In v2, a cgroup with
// processes cannot pass controllers on, so there it takes the root. The thread must end afterwards.
func (c *cgroups) openParents() (err error) {
	paths := []string{cgroupRoot}
	if len(hierarchies()) > 0 {
		if err := syscall.Unshare(syscall.CLONE_NEWNS | syscall.CLONE_NEWCGROUP); err != nil {
			return err
		}
		if err := detachMounts(); err != nil {
			return err
		}
		if paths, err = mountHierarchies(); err != nil {
			return err
		}
	}
	for _, path := range paths {
		parent, err := os.Open(path)
		if err != nil {
			return err
		}
		c.parents = append(c.parents, parent)
	}
	return nil
}

func (c *cgroups) path(parent *os.File) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", parent.Fd(), c.name)
}

// createFor makes the cgroups and moves the process into them.
func (c *cgroups) createFor(pid int) error {
	opened := make(chan error)
	go func() {
		runtime.LockOSThread()
		opened <- c.openParents()
	}()
	err := <-opened
	for _, parent := range c.parents {
		own := files(c.path(parent))
		err = errors.Join(err, os.Mkdir(string(own), 0o755))
		// A new cpuset is empty, and takes no process.
		for _, name := range []string{"cpuset.cpus", "cpuset.mems"} {
			if inherited, missing := os.ReadFile(own.path("../" + name)); missing == nil {
				err = errors.Join(err, own.write(name, string(inherited)))
			}
		}
		err = errors.Join(err, weigh(own), own.write("cgroup.procs", fmt.Sprint(pid)))
	}
	return err
}

// weigh lets the node, and its pods within it, count as eight threads. As one, which is the default, pods on a busy
// machine stall for so long that no leader lasts.
func weigh(node files) error {
	if _, err := os.Stat(node.path("cpu.shares")); err != nil {
		return nil
	}
	pods := files(node.path("k8s.io"))
	return errors.Join(node.write("cpu.shares", "8192"), os.Mkdir(string(pods), 0o755), pods.write("cpu.shares", "8192"))
}

func (c *cgroups) remove() (err error) {
	for _, parent := range c.parents {
		err = errors.Join(err, removeCgroup(c.path(parent)), parent.Close())
	}
	return err
}

func removeCgroup(path string) error {
	entries, err := os.ReadDir(path)
	for _, entry := range entries {
		if entry.IsDir() {
			err = errors.Join(err, removeCgroup(filepath.Join(path, entry.Name())))
		}
	}
	// Killed processes take a moment to leave.
	for attempt := 0; err == nil; attempt++ {
		if err := os.Remove(path); !errors.Is(err, syscall.EBUSY) || attempt == 100 {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return err
}

// mountOwnCgroups runs in the node.
func mountOwnCgroups() error {
	if len(hierarchies()) > 0 {
		_, err := mountHierarchies()
		return err
	}
	if err := syscall.Mount("cgroup2", cgroupRoot, "cgroup2", 0, ""); err != nil {
		return err
	}
	leaf := files(cgroupRoot + "/node")
	return errors.Join(os.Mkdir(string(leaf), 0o755),
		leaf.write("cgroup.procs", "1"), leaf.write("cgroup.procs", fmt.Sprint(os.Getpid())))
}
