package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/coder/websocket"
)

// bodyBytes is the size of a whole body. A fault in the body comes after half of it.
const bodyBytes = 40_000

// ServeHTTP responds as the plan with the name of the first segment of the path says.
func (f *faults) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p := f.plan(r.URL.Path)
	switch {
	case p.Fault == "status" && p.Kind != "grpc":
		w.WriteHeader(http.StatusServiceUnavailable)
	case p.Kind == "grpc":
		serveCall(w, r, p)
	case p.Kind == "websocket" && p.Point != "before_head":
		serveSocket(w, r, p)
	default:
		if connection, _, err := http.NewResponseController(w).Hijack(); err == nil {
			writeResponse(connection, p)
		}
	}
}

func writeResponse(connection net.Conn, p plan) {
	framing, body := fmt.Sprintf("Content-Length: %d", bodyBytes), string(pattern(bodyBytes))
	if p.Kind == "events" {
		framing, body = "Content-Type: text/event-stream\r\nTransfer-Encoding: chunked", fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", bodyBytes, body)
	}
	head := "HTTP/1.1 200 OK\r\nConnection: close\r\n" + framing + "\r\n\r\n"
	sent := map[string]int{"in_head": 20, "after_head": len(head), "in_body": len(head) + bodyBytes/2, "never": len(head + body)}
	io.WriteString(connection, (head + body)[:sent[p.Point]])
	end(connection, p)
}

// end ends a connection in the way of the plan.
func end(connection net.Conn, p plan) {
	defer connection.Close()
	switch p.Fault {
	case "reset":
		// A reset may overtake what was sent before it.
		time.Sleep(ms(200))
		connection.(*net.TCPConn).SetLinger(0)
	case "silence", "leave":
		io.Copy(io.Discard, connection)
	}
}

func serveCall(w http.ResponseWriter, r *http.Request, p plan) {
	w.Header().Set("Content-Type", "application/grpc")
	if p.Point == "before_head" && p.Fault == "status" {
		w.Header().Set("Grpc-Status", fmt.Sprint(p.Status))
		return
	}
	if p.Point != "before_head" {
		w.Write(pattern(map[string]int{"in_body": bodyBytes / 2, "never": bodyBytes}[p.Point]))
		http.NewResponseController(w).Flush()
	}
	switch p.Fault {
	case "close", "reset":
		time.Sleep(ms(200))
		panic(http.ErrAbortHandler)
	case "silence", "leave":
		<-r.Context().Done()
	default:
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", fmt.Sprint(p.Status))
	}
}

// hijacked keeps the connection of a WebSocket, so that it can be ended without a close frame.
type hijacked struct {
	http.ResponseWriter
	connection net.Conn
}

func (h *hijacked) Hijack() (connection net.Conn, buffers *bufio.ReadWriter, err error) {
	connection, buffers, err = http.NewResponseController(h.ResponseWriter).Hijack()
	h.connection = connection
	return connection, buffers, err
}

func serveSocket(w http.ResponseWriter, r *http.Request, p plan) {
	raw := &hijacked{ResponseWriter: w}
	socket, err := websocket.Accept(raw, r, nil)
	if err != nil {
		return
	}
	if p.Point != "after_head" {
		socket.Write(r.Context(), websocket.MessageBinary, pattern(bodyBytes))
	}
	if p.Point == "never" {
		socket.Close(websocket.StatusNormalClosure, "")
	}
	end(raw.connection, p)
}

// serveSession reads the name of a plan from a TCP session, and responds as that plan says.
func (f *faults) serveSession(connection net.Conn) {
	name, _ := bufio.NewReader(connection).ReadString('\n')
	p := f.plan("/" + strings.TrimSpace(name))
	connection.Write(pattern(map[string]int{"in_body": bodyBytes / 2, "never": bodyBytes}[p.Point]))
	end(connection, p)
}

// dropRequest is a broken target. It notes whose request it has got, and closes the connection.
func (f *faults) dropRequest(connection net.Conn) {
	defer connection.Close()
	if request, err := http.ReadRequest(bufio.NewReader(connection)); err == nil {
		f.dropped[f.plan(request.URL.Path).Name] <- struct{}{}
	}
}

func accept(listener net.Listener, serve func(net.Conn)) {
	for connection, err := listener.Accept(); err == nil; connection, err = listener.Accept() {
		go serve(connection)
	}
}
