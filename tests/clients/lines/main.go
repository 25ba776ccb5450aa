// Command lines has the parts of the tests about the ends of connections and exchanges that must not share troop's codecs.
//
//	lines origin ADDRESS  serves downloads, uploads, event streams and WebSockets
//	lines line JSON       forwards TCP and UDP like a load balancer at the end of a slow line
//	lines client JSON     makes requests with net/http or quic-go, and prints what went wrong
//	lines faults JSON     makes exchanges that fail, and prints what their clients and backends have experienced
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: lines origin ADDRESS | line JSON | client JSON | faults JSON")
	}
	switch argument := os.Args[2]; os.Args[1] {
	case "origin":
		log.Fatal(serveOrigin(argument))
	case "line":
		log.Fatal(parse[line](argument).serve())
	case "client":
		for _, failure := range parse[client](argument).run() {
			fmt.Println(failure)
		}
	case "faults":
		if err := parse[faults](argument).run(); err != nil {
			log.Fatal(err)
		}
	default:
		log.Fatalf("unknown command %s", os.Args[1])
	}
}

func parse[T any](text string) *T {
	value := new(T)
	if err := json.Unmarshal([]byte(text), value); err != nil {
		log.Fatal(err)
	}
	return value
}

// announce tells the test that this process has begun its work.
func announce() {
	fmt.Println("begun")
}

func ms(count int) time.Duration {
	return time.Duration(count) * time.Millisecond
}

// pattern returns the bytes of every body. Its period is a prime, so that a part in the wrong place shows.
func pattern(count int) []byte {
	body := make([]byte, count)
	for at := range body {
		body[at] = byte(at % 251)
	}
	return body
}
