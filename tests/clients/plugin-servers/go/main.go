// The plugin "probe" with Kong's SDK for Go. Those for JavaScript and Python do the same.
package main

import (
	"bytes"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/Kong/go-pdk"
	"github.com/Kong/go-pdk/server"
)

type Config struct {
	Label string `json:"label"`
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func (config Config) Access(kong *pdk.PDK) {
	switch must(kong.Request.GetHeader("X-Do")) {
	case "exit":
		kong.Response.Exit(418, []byte("teapot"), map[string][]string{"X-Label": {config.Label}})
		return
	case "crash":
		os.Exit(3)
	case "wrong":
		_ = kong.Response.SetStatus(7)
		return
	case "authenticate":
		consumer := must(kong.Client.LoadConsumer("ann", true))
		check(kong.Client.Authenticate(&consumer, nil))
	}
	seen := []string{
		config.Label,
		must(kong.Router.GetRoute()).Name,
		strings.Join(must(kong.Request.GetHeaders(100))["x-many"], "+"),
		strings.Join(must(kong.Request.GetQuery(100))["q"], "+"),
		os.Getenv("TROOP_CLUSTER_SECRET") + os.Getenv("OWN_VARIABLE"),
	}
	check(kong.ServiceRequest.SetHeader("X-Seen", strings.Join(seen, "|")))
	if body := must(kong.Request.GetRawBody()); len(body) > 0 {
		check(kong.ServiceRequest.SetRawBody(string(bytes.ToUpper(body))))
	}
	check(kong.Ctx.SetShared("label", config.Label))
}

func (config Config) Response(kong *pdk.PDK) {
	status := must(kong.ServiceResponse.GetStatus())
	check(kong.Response.SetHeader("X-After", fmt.Sprint(must(kong.Ctx.GetSharedString("label")), " ", status)))
	check(kong.Response.SetHeader("X-Pid", fmt.Sprint(os.Getpid())))
}

func (config Config) Log(kong *pdk.PDK) {
	path, status := must(kong.Request.GetPath()), must(kong.Response.GetStatus())
	isAnn := strings.Contains(must(kong.Log.Serialize()), `"username":"ann"`)
	check(kong.Log.Warn(fmt.Sprint("logged ", path, " ", status, " ", isAnn)))
}

func main() {
	check(server.StartServer(func() any { return &Config{} }, "1.2.3", 7))
}
