// The file system of a real node, which keeps its programs from changing the machine.

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// The kubelet either sets these for the whole machine or refuses to start. It gets files of its own in their place.
var kernelSettings = map[string]string{
	"vm/overcommit_memory": "1", "vm/panic_on_oom": "0", "kernel/panic": "10", "kernel/panic_on_oops": "1",
	"kernel/keys/root_maxkeys": "1000000", "kernel/keys/root_maxbytes": "25000000",
}

// detachMounts keeps later mounts from reaching the machine.
func detachMounts() error { return syscall.Mount("", "/", "", syscall.MS_PRIVATE|syscall.MS_REC, "") }

func mountNode(f files) error {
	if os.Getppid() != 1 {
		return errors.New("a node needs namespaces of its own")
	}
	err := detachMounts()
	mount := func(from, to, kind string, flags uintptr) {
		if err == nil {
			if err = syscall.Mount(from, to, kind, flags, ""); err != nil {
				err = fmt.Errorf("cannot mount %s: %w", to, err)
			}
		}
	}
	mount("proc", "/proc", "proc", 0)
	mount("sysfs", "/sys", "sysfs", 0)
	mount("tmpfs", "/run", "tmpfs", 0)
	// Only the settings of the node's own network stay writable.
	mount("/proc/sys/net", "/proc/sys/net", "", syscall.MS_BIND)
	for _, path := range []string{"/proc/sys", "/sys", "/etc", "/usr"} {
		mount(path, path, "", syscall.MS_BIND|syscall.MS_REC)
		mount("", path, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY)
	}
	for name, value := range kernelSettings {
		err = errors.Join(err, os.WriteFile(f.path(filepath.Base(name)), []byte(value), 0o644))
		mount(f.path(filepath.Base(name)), "/proc/sys/"+name, "", syscall.MS_BIND)
	}
	for _, path := range []string{"/var/lib", "/var/log"} {
		err = errors.Join(err, os.MkdirAll(f.path(path), 0o755))
		mount(f.path(path), path, "", syscall.MS_BIND)
	}
	// With its containers.
	mount("", "/", "", syscall.MS_SHARED|syscall.MS_REC)
	if err != nil {
		return err
	}
	return mountOwnCgroups()
}
