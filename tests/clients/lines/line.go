package main

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// queueMax is how long data may wait for its turn on the line. Datagrams that would wait longer are lost.
const queueMax = 500 * time.Millisecond

type line struct {
	Listen string
	// Targets are tried in order, or in turn if they have a Status.
	Targets []*target
	// Rate is the bytes per second in each direction, which all connections share.
	Rate    int
	DelayMs int `json:"delay_ms"`

	up, down direction
	turn     atomic.Int64
}

type target struct {
	Proxy, Status string
	isUnready     atomic.Bool
}

type direction struct {
	sync.Mutex
	freeAt time.Time
}

type piece struct {
	bytes     []byte
	arrivesAt time.Time
}

func (l *line) serve() error {
	listener, err := net.Listen("tcp", l.Listen)
	if err != nil {
		return err
	}
	socket, err := net.ListenPacket("udp", l.Listen)
	if err != nil {
		return err
	}
	for _, target := range l.Targets {
		go target.probe()
	}
	go l.serveDatagrams(socket)
	announce()
	for {
		near, err := listener.Accept()
		if err != nil {
			return err
		}
		go l.serveConnection(near.(*net.TCPConn))
	}
}

func (t *target) probe() {
	for ; t.Status != ""; time.Sleep(ms(200)) {
		response, err := http.Get("http://" + t.Status + "/status/ready")
		t.isUnready.Store(err != nil || response.StatusCode != http.StatusOK)
		if err == nil {
			response.Body.Close()
		}
	}
}

func (l *line) dial() (*net.TCPConn, error) {
	first := 0
	if l.Targets[0].Status != "" {
		first = int(l.turn.Add(1))
	}
	for at := range l.Targets {
		target := l.Targets[(first+at)%len(l.Targets)]
		if target.isUnready.Load() {
			continue
		}
		if far, err := net.Dial("tcp", target.Proxy); err == nil {
			return far.(*net.TCPConn), nil
		}
	}
	return nil, errors.New("no target accepts connections")
}

// reserve returns when the line will have carried count more bytes. It fails if a datagram finds the queue full.
func (l *line) reserve(way *direction, count int, isDatagram bool) (time.Time, bool) {
	way.Lock()
	defer way.Unlock()
	if wait := time.Until(way.freeAt); wait < 0 {
		way.freeAt = time.Now()
	} else if isDatagram && wait > queueMax {
		return way.freeAt, false
	}
	way.freeAt = way.freeAt.Add(time.Duration(count) * time.Second / time.Duration(l.Rate))
	return way.freeAt, true
}

// serveConnection drops everything that is on its way when either side fails, as a reset does on a real line.
func (l *line) serveConnection(near *net.TCPConn) {
	defer near.Close()
	far, err := l.dial()
	if err != nil {
		return
	}
	defer far.Close()
	// With the usual buffer, the kernel would take megabytes from the gateway ahead of the line.
	far.SetReadBuffer(64 << 10)
	ended := make(chan error, 2)
	go func() { ended <- l.carry(&l.up, near, far) }()
	go func() { ended <- l.carry(&l.down, far, near) }()
	if <-ended == nil {
		<-ended
	}
}

func (l *line) carry(way *direction, from, to *net.TCPConn) error {
	pieces := make(chan piece, 4096)
	var failure error
	go func() {
		defer close(pieces)
		for {
			buffer := make([]byte, min(max(l.Rate/16, 1024), 64<<10))
			count, err := from.Read(buffer)
			carriedAt, _ := l.reserve(way, count, false)
			pieces <- piece{buffer[:count], carriedAt.Add(ms(l.DelayMs))}
			if failure = err; err != nil {
				return
			}
			time.Sleep(time.Until(carriedAt))
		}
	}()
	for piece := range pieces {
		time.Sleep(time.Until(piece.arrivesAt))
		if _, err := to.Write(piece.bytes); err != nil {
			return err
		}
	}
	if failure != io.EOF {
		return failure
	}
	return to.CloseWrite()
}

func (l *line) serveDatagrams(socket net.PacketConn) {
	flows, buffer := map[string]func([]byte){}, make([]byte, 1500)
	for {
		count, client, err := socket.ReadFrom(buffer)
		if err != nil {
			return
		}
		if flows[client.String()] == nil {
			flows[client.String()] = l.openFlow(socket, client)
		}
		if send := flows[client.String()]; send != nil {
			send(buffer[:count])
		}
	}
}

// openFlow returns a function that sends a client's datagram to its target, or nil if there is no target.
func (l *line) openFlow(socket net.PacketConn, client net.Addr) func([]byte) {
	probe, err := l.dial()
	if err != nil {
		return nil
	}
	probe.Close()
	far, err := net.Dial("udp", probe.RemoteAddr().String())
	if err != nil {
		return nil
	}
	go func() {
		send, buffer := l.delayed(&l.down, func(datagram []byte) { socket.WriteTo(datagram, client) }), make([]byte, 1500)
		for {
			// An error only says that the target's port was closed when a datagram arrived.
			if count, err := far.Read(buffer); err == nil {
				send(buffer[:count])
			}
		}
	}()
	return l.delayed(&l.up, func(datagram []byte) { far.Write(datagram) })
}

func (l *line) delayed(way *direction, deliver func([]byte)) func([]byte) {
	pieces := make(chan piece, 4096)
	go func() {
		for piece := range pieces {
			time.Sleep(time.Until(piece.arrivesAt))
			deliver(piece.bytes)
		}
	}()
	return func(datagram []byte) {
		if carriedAt, fits := l.reserve(way, len(datagram), true); fits {
			pieces <- piece{bytes.Clone(datagram), carriedAt.Add(ms(l.DelayMs))}
		}
	}
}
