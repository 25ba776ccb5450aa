// The program of the image `echo`: it describes each request in JSON, and drains on SIGTERM.

package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

func serveEcho() error {
	server := &http.Server{Addr: ":8080"}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		headers := map[string]string{"host": r.Host}
		for name, values := range r.Header {
			headers[strings.ToLower(name)] = strings.Join(values, ", ")
		}
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(object{
			"pod":    os.Getenv("HOSTNAME"),
			"method": r.Method, "target": r.RequestURI, "headers": headers, "body": string(body),
		})
	})
	terminated, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-terminated.Done():
		return server.Shutdown(context.Background())
	}
}
