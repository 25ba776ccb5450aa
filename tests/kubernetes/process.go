// A child process whose end is noticed.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"time"
)

type process struct {
	command *exec.Cmd
	logPath string
	ended   chan struct{}
}

func startProcess(command *exec.Cmd, logPath string) (*process, error) {
	if err := command.Start(); err != nil {
		return nil, err
	}
	p := &process{command, logPath, make(chan struct{})}
	go func() {
		_ = command.Wait()
		close(p.ended)
	}()
	return p, nil
}

// isRunning is false for nil.
func (p *process) isRunning() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

func (p *process) kill() {
	if p.isRunning() {
		_ = p.command.Process.Kill()
		<-p.ended
	}
}

// waitUntil fails at once if the process ends.
func (p *process) waitUntil(check func() error) error {
	for until := time.Now().Add(startTimeout); ; time.Sleep(200 * time.Millisecond) {
		err := check()
		if err == nil {
			return nil
		}
		if !p.isRunning() || time.Now().After(until) {
			return p.failure(err)
		}
	}
}

// failure adds the end of the log.
func (p *process) failure(err error) error {
	output, _ := os.ReadFile(p.logPath)
	return fmt.Errorf("%s is not ready: %w\n%s", p.command.Path, err, output[max(0, len(output)-4000):])
}
