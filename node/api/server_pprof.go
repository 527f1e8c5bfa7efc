package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"reflect"
	"runtime"
	"runtime/pprof"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"weir/internal/base/wait"
)

// This file serves Go profiles to clients with an admin token, under the paths and parameters of net/http/pprof. That
// package is not used, because importing it registers unauthenticated routes on http.DefaultServeMux. One of those
// shows the command line, which may contain a password as the value of a pipeline variable (--set).

// profileIndex is the response body of GET /debug/pprof/.
const profileIndex = `profile    where the CPU time goes, in the next ?seconds=30
heap       what holds memory now
allocs     what has allocated memory since the start
goroutine  what each goroutine does
`

// profileRequest holds the parameters of GET /debug/pprof/{name}. A process can take only one CPU profile at a time, so
// Seconds is bounded to keep one request from blocking all others for long.
type profileRequest struct {
	Name    string `path:"name" enum:"profile,heap,allocs,goroutine" doc:"profile is that of the CPU"`
	Seconds int    `query:"seconds" default:"30" minimum:"1" maximum:"120" doc:"how long the CPU is sampled"`
	Debug   int    `query:"debug" minimum:"0" maximum:"2" doc:"1 or 2 for text, except of the CPU"`
	GC      bool   `query:"gc" doc:"collect garbage first"`
}

// rawAnswer is a response whose body is not JSON.
type rawAnswer struct {
	ContentType string `header:"Content-Type"`
	Body        []byte
}

// addProfileRoutes adds the routes that list and take profiles of this process to the API's table of routes. huma is
// the library that serves them and generates their OpenAPI description.
func (t *Table) addProfileRoutes() {
	const text, binary = "text/plain", "application/octet-stream"
	list := t.newOperation(RightAdmin, "GET /debug/pprof/", "List the profiles") // RightAdmin is the permission that the route requires
	list.Responses["200"] = t.newResponse("OK", text, reflect.TypeFor[string]())
	huma.Register(t.api, list, func(context.Context, *struct{}) (*rawAnswer, error) {
		return &rawAnswer{text, []byte(profileIndex)}, nil
	})

	get := t.newOperation(RightAdmin, "GET /debug/pprof/{name}", "Profile the process")
	get.Responses["200"] = t.newResponse("a file for go tool pprof, or text", text, reflect.TypeFor[string]())
	get.Responses["200"].Content[binary] = &huma.MediaType{Schema: &huma.Schema{Type: huma.TypeString, Format: "binary"}}
	huma.Register(t.api, get, func(ctx context.Context, in *profileRequest) (*rawAnswer, error) {
		var profile bytes.Buffer
		if err := in.writeProfile(ctx, &profile); err != nil {
			return nil, err
		}
		if in.Debug > 0 {
			return &rawAnswer{text, profile.Bytes()}, nil
		}
		return &rawAnswer{binary, profile.Bytes()}, nil
	})
}

// writeProfile takes the requested profile and writes it to w. If the node stops during a CPU profile, the samples so
// far are written, so that a short run can be profiled too.
func (in *profileRequest) writeProfile(ctx context.Context, w io.Writer) error {
	if in.GC {
		runtime.GC()
	}
	if in.Name != "profile" {
		return pprof.Lookup(in.Name).WriteTo(w, in.Debug)
	}
	if in.Debug > 0 {
		return Invalid.Errorf("a CPU profile cannot be text: remove debug, and read it with go tool pprof")
	}
	if err := pprof.StartCPUProfile(w); err != nil {
		return NotYet.Errorf("another CPU profile of this process is being taken: try again when it has ended") // NotYet makes the response an HTTP 409 (Conflict)
	}
	defer pprof.StopCPUProfile()
	_ = wait.Sleep(ctx, time.Duration(in.Seconds)*time.Second)
	if denied, ok := errors.AsType[*Error](context.Cause(ctx)); ok {
		return denied // the token has expired or was revoked
	}
	return nil
}
