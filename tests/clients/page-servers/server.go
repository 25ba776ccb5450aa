// Serves the files below ROOT/HOST with Go's file server. The host is that in X-Forwarded-Host.
//
// Usage: server ADDRESS ROOT
package main

import (
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

func main() {
	serve := func(w http.ResponseWriter, r *http.Request) {
		host := strings.TrimRight(r.Header.Get("X-Forwarded-Host"), ".")
		http.FileServer(http.Dir(filepath.Join(os.Args[2], host))).ServeHTTP(w, r)
	}
	log.Fatal(http.ListenAndServe(os.Args[1], http.HandlerFunc(serve)))
}
