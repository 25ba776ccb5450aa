package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"
	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

type client struct {
	Address string
	Version int
	// Window is the flow-control window of a stream. With a large one, the client sends nothing while it reads.
	Window    int
	TimeoutMs int `json:"timeout_ms"`
	Exchanges []exchange
}

type exchange struct {
	// Service is the first segment of the path, and Kind is the last.
	Service, Kind string
	Bytes         int
	StartMs       int `json:"start_ms"`
	// WaitMs is how long the origin waits before it reads or responds.
	WaitMs int `json:"wait_ms"`
	// PauseMs is how long the client waits before it reads the body, and ReadMs how long it then takes to read it.
	PauseMs int `json:"pause_ms"`
	ReadMs  int `json:"read_ms"`
	// The origin holds a request with IsHeld until the request with Releases has arrived.
	IsHeld   bool `json:"is_held"`
	Releases bool
	// MeetsStop says that the request may arrive while the node is stopping. Such a node ends a new WebSocket, and a new
	// event stream for GET, because their clients connect again.
	MeetsStop bool `json:"meets_stop"`
}

// run makes all exchanges, and returns their failures. The libraries retry only what the protocol allows them to.
func (c *client) run() []string {
	ctx, cancel := context.WithTimeout(context.Background(), ms(c.TimeoutMs))
	defer cancel()
	sender, run := &http.Client{Transport: c.transport()}, rand.Text()
	// The first request opens the connection that the others share.
	if err := c.send(ctx, sender, exchange{Service: "plain", Kind: "download"}, run); err != nil {
		return []string{fmt.Sprint("the first request: ", err)}
	}
	announce()
	var failures []string
	var lock sync.Mutex
	var all sync.WaitGroup
	for _, exchange := range c.Exchanges {
		all.Go(func() {
			time.Sleep(ms(exchange.StartMs))
			if err := c.send(ctx, sender, exchange, run); err != nil {
				lock.Lock()
				defer lock.Unlock()
				failures = append(failures, fmt.Sprintf("%+v: %v", exchange, err))
			}
		})
	}
	all.Wait()
	if closer, ok := sender.Transport.(io.Closer); ok {
		closer.Close()
	}
	return failures
}

// again repeats a handshake that a closing port has refused or cut. No request has been sent then.
func again[T any](ctx context.Context, dial func() (T, error)) (T, error) {
	connection, err := dial()
	for attempt := 0; err != nil && ctx.Err() == nil && attempt < 3; attempt++ {
		// A node publishes the configuration without a listener first, and closes the listener's port afterwards. In between,
		// the port accepts connections and closes them before the handshake. On a busy machine, that can last long enough
		// to use up attempts that follow each other without a pause.
		time.Sleep(ms(100))
		connection, err = dial()
	}
	if err != nil {
		err = fmt.Errorf("in the handshake: %w", err)
	}
	return connection, err
}

func (c *client) transport() http.RoundTripper {
	secure := &tls.Config{InsecureSkipVerify: true, ServerName: "localhost", CurvePreferences: []tls.CurveID{tls.X25519}}
	if c.Version == 3 {
		window := uint64(c.Window)
		options := &quic.Config{
			InitialStreamReceiveWindow: window, MaxStreamReceiveWindow: window,
			InitialConnectionReceiveWindow: 1 << 30, MaxConnectionReceiveWindow: 1 << 30,
		}
		dial := func(ctx context.Context, address string, secure *tls.Config, options *quic.Config) (*quic.Conn, error) {
			return again(ctx, func() (*quic.Conn, error) { return quic.DialAddr(ctx, address, secure, options) })
		}
		return &http3.Transport{TLSClientConfig: secure, QUICConfig: options, Dial: dial}
	}
	secure.NextProtos = []string{map[int]string{1: "http/1.1", 2: "h2"}[c.Version]}
	return &http.Transport{
		ForceAttemptHTTP2: c.Version == 2,
		HTTP2:             &http.HTTP2Config{MaxReceiveBufferPerStream: c.Window},
		DialTLSContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return again(ctx, func() (net.Conn, error) { return (&tls.Dialer{Config: secure}).DialContext(ctx, network, address) })
		},
	}
}

func (c *client) send(ctx context.Context, sender *http.Client, e exchange, run string) error {
	id := rand.Text()
	url := fmt.Sprintf("https://%s/%s/%s?id=%s&bytes=%d&wait_ms=%d", c.Address, e.Service, e.Kind, id, e.Bytes, e.WaitMs)
	if e.IsHeld {
		url += "&after=" + run
	} else if e.Releases {
		url += "&opens=" + run
	}
	expected := pattern(e.Bytes)
	method, body := http.MethodGet, io.Reader(nil)
	switch e.Kind {
	case "websocket", "endless":
		return readMessages(ctx, sender, url, e)
	case "events":
		if e.MeetsStop {
			method = http.MethodPost
		}
	case "upload":
		method, body, expected = http.MethodPost, bytes.NewReader(expected), []byte("true")
	}
	request, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return err
	}
	request.Host = "localhost"
	// HTTP/1.1 cannot say that a request on an idle connection came too late. With this header, Go repeats such a request.
	request.Header.Set("Idempotency-Key", id)
	response, err := sender.Do(request)
	if err != nil {
		return err
	}
	if response.StatusCode == http.StatusMisdirectedRequest {
		// This status allows a retry on another connection (RFC 9110 §15.5.20), which Go leaves to its caller.
		response.Body.Close()
		return c.send(ctx, sender, e, run)
	}
	defer response.Body.Close()
	received, err := readSlowly(response.Body, e)
	if err != nil || response.ProtoMajor != c.Version || response.StatusCode != http.StatusOK || !bytes.Equal(received, expected) {
		return fmt.Errorf("%s %s with %d bytes, %.60q: %v", response.Proto, response.Status, len(received), received, err)
	}
	return nil
}

func readSlowly(body io.Reader, e exchange) ([]byte, error) {
	time.Sleep(ms(e.PauseMs))
	var received bytes.Buffer
	for {
		if _, err := io.CopyN(&received, body, int64(e.Bytes/20+1)); err == io.EOF {
			return received.Bytes(), nil
		} else if err != nil {
			return received.Bytes(), err
		}
		time.Sleep(ms(e.ReadMs / 20))
	}
}

// readMessages expects whole messages, and then the origin's close frame, or that of a gateway that stops.
func readMessages(ctx context.Context, sender *http.Client, url string, e exchange) error {
	socket, response, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: sender, Host: "localhost"})
	if response != nil && response.StatusCode == http.StatusMisdirectedRequest {
		return readMessages(ctx, sender, url, e)
	}
	if err != nil {
		return err
	}
	defer socket.CloseNow()
	socket.SetReadLimit(-1)
	for count := 0; ; count++ {
		_, message, err := socket.Read(ctx)
		switch status := websocket.CloseStatus(err); {
		case status == websocket.StatusNormalClosure && count == parts, status == websocket.StatusGoingAway && e.MeetsStop:
			return nil
		case err != nil || !bytes.Equal(message, pattern(e.Bytes/parts)):
			return fmt.Errorf("message %d has %d bytes: %v", count, len(message), err)
		}
	}
}
