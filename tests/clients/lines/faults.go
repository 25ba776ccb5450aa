package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// patienceMs is how long a client that is going to leave waits for a response head.
const patienceMs = 1000

type faults struct {
	// Proxy and Stream are the ports of the gateway. The others are those of the backends that this process opens.
	Proxy, Stream, Origin, Sessions, Broken string
	Plans                                   []plan
	// dropped gets a value for each request of a plan that the broken target has got.
	dropped map[string]chan struct{}
}

// plan says what goes wrong with one exchange, and at which point.
type plan struct {
	Name, Kind, Fault, Point, Attempt string
	// Source is the address from which a TCP session comes.
	Source          string
	Version, Status int
	// received counts the bytes of the body, or of the messages, that the client has got.
	received *int
}

func (f *faults) plan(path string) plan {
	name := strings.Split(path, "/")[1]
	return f.Plans[slices.IndexFunc(f.Plans, func(p plan) bool { return p.Name == name })]
}

func (f *faults) listen() error {
	var listeners []net.Listener
	for _, address := range []string{f.Origin, f.Sessions, f.Broken} {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		listeners = append(listeners, listener)
	}
	server := &http.Server{Handler: f, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go server.Serve(listeners[0])
	go accept(listeners[1], f.serveSession)
	go accept(listeners[2], f.dropRequest)
	return nil
}

// run makes all exchanges at once, and prints a line of JSON for each.
func (f *faults) run() error {
	f.dropped = map[string]chan struct{}{}
	for _, p := range f.Plans {
		f.dropped[p.Name] = make(chan struct{}, 16)
	}
	if err := f.listen(); err != nil {
		return err
	}
	announce()
	senders := map[int]*http.Client{}
	for version := 1; version <= 3; version++ {
		senders[version] = &http.Client{Transport: (&client{Version: version, Window: 1 << 20}).transport()}
	}
	var all sync.WaitGroup
	for at, p := range f.Plans {
		all.Go(func() {
			time.Sleep(ms(20 * at))
			p.received = new(int)
			experience, dropped := f.exchange(senders[p.Version], p), 0
			if p.Attempt == "mirror" {
				select {
				case <-f.dropped[p.Name]:
					dropped++
				case <-time.After(ms(10_000)):
				}
			}
			line, _ := json.Marshal(map[string]any{"name": p.Name, "experience": experience, "received": *p.received, "dropped": dropped + len(f.dropped[p.Name])})
			fmt.Println(string(line))
		})
	}
	all.Wait()
	// The backends and the clients' connections stay until the test has ended the input.
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

// exchange returns "whole", "left", or a description of the failure that the client has seen.
func (f *faults) exchange(sender *http.Client, p plan) string {
	patience := 30_000
	if p.Fault == "leave" && p.Point == "before_head" {
		patience = patienceMs
	}
	ctx, cancel := context.WithTimeout(context.Background(), ms(patience))
	defer cancel()
	var err error
	switch url := fmt.Sprintf("https://%s/%s/x", f.Proxy, p.Name); p.Kind {
	case "tcp":
		err = f.session(p)
	case "websocket":
		err = openSocket(ctx, sender, url, p)
	default:
		err = fetch(ctx, sender, url, p)
	}
	if err == nil {
		return "whole"
	}
	return err.Error()
}

var errLeft = errors.New("left")

func fetch(ctx context.Context, sender *http.Client, url string, p plan) error {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if p.Kind == "grpc" {
		request.Method, request.Header = http.MethodPost, http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}}
	}
	response, err := sender.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	if p.Kind != "grpc" || p.Fault == "leave" {
		return readBody(response.Body, p)
	}
	body, err := io.ReadAll(response.Body)
	*p.received = len(body)
	if err != nil {
		return err
	}
	// NOT_FOUND is a result like any other.
	if status := response.Header.Get("Grpc-Status") + response.Trailer.Get("Grpc-Status"); status != "0" && status != "5" {
		return fmt.Errorf("grpc-status %q", status)
	}
	return nil
}

func readBody(body io.Reader, p plan) error {
	if p.Fault == "leave" {
		if _, err := io.CopyN(io.Discard, body, 1); err != nil {
			return err
		}
		return errLeft
	}
	received, err := io.ReadAll(body)
	*p.received = len(received)
	if err != nil || !bytes.Equal(received, pattern(bodyBytes)) {
		return fmt.Errorf("%d bytes: %v", len(received), err)
	}
	return nil
}

func openSocket(ctx context.Context, sender *http.Client, url string, p plan) error {
	socket, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: sender})
	if err != nil {
		return err
	}
	defer socket.CloseNow()
	socket.SetReadLimit(-1)
	for err == nil {
		var message []byte
		_, message, err = socket.Read(ctx)
		*p.received += len(message)
		if err == nil && p.Fault == "leave" {
			return errLeft
		}
	}
	if websocket.CloseStatus(err) == websocket.StatusNormalClosure {
		return nil
	}
	return err
}

func (f *faults) session(p plan) error {
	connection, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(p.Source)}}).Dial("tcp", f.Stream)
	if err != nil {
		return err
	}
	defer connection.Close()
	fmt.Fprintln(connection, p.Name)
	return readBody(connection, p)
}
