package main

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"path"
	"strconv"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// parts is the number of pieces in an event stream, and of messages in a WebSocket that ends by itself.
const parts = 10

type origin struct {
	// seen has the ids of all requests so far, so that a request that is processed twice fails.
	seen sync.Map
	// gates has a channel for each name that requests wait for.
	gates sync.Map
}

func serveOrigin(address string) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	announce()
	return http.Serve(listener, &origin{})
}

func (o *origin) gate(name string) chan struct{} {
	gate, _ := o.gates.LoadOrStore(name, make(chan struct{}))
	return gate.(chan struct{})
}

func (o *origin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	number := func(name string) int {
		value, _ := strconv.Atoi(query.Get(name))
		return value
	}
	if _, isRepeated := o.seen.LoadOrStore(query.Get("id"), true); isRepeated && query.Has("id") {
		http.Error(w, "the request was processed twice", http.StatusConflict)
		return
	}
	if query.Has("after") {
		<-o.gate(query.Get("after"))
	}
	if query.Has("opens") {
		close(o.gate(query.Get("opens")))
	}
	time.Sleep(ms(number("wait_ms")))
	body := pattern(number("bytes"))
	switch path.Base(r.URL.Path) {
	case "upload":
		received, err := io.ReadAll(r.Body)
		fmt.Fprint(w, err == nil && bytes.Equal(received, body))
	case "page":
		fmt.Fprint(w, "<!doctype html><h1>page</h1>")
	case "events":
		w.Header().Set("Content-Type", "text/event-stream")
		for part := range parts {
			w.Write(body[part*len(body)/parts : (part+1)*len(body)/parts])
			http.NewResponseController(w).Flush()
			time.Sleep(ms(100))
		}
	case "websocket", "endless":
		sendMessages(w, r, body[:len(body)/parts])
	default:
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		w.Write(body)
	}
}

func sendMessages(w http.ResponseWriter, r *http.Request, message []byte) {
	socket, err := websocket.Accept(w, r, nil)
	if err != nil {
		return
	}
	defer socket.Close(websocket.StatusNormalClosure, "")
	open := socket.CloseRead(r.Context())
	for part := 0; part < parts || path.Base(r.URL.Path) == "endless"; part++ {
		if socket.Write(open, websocket.MessageBinary, message) != nil {
			return
		}
		time.Sleep(ms(500))
	}
}
