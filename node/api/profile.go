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

// These routes have the paths and parameters of net/http/pprof. That package is not used, because importing it adds unguarded routes
// to http.DefaultServeMux, and one of them shows the command line, where --set may have a password.

// profileIndex is the answer of GET /debug/pprof/.
const profileIndex = `profile    where the CPU time goes, in the next ?seconds=30
heap       what holds memory now
allocs     what has allocated memory since the start
goroutine  what each goroutine does
`

// profileRequest asks for one profile. Seconds is bounded because a process takes only one CPU profile at a time.
type profileRequest struct {
	Name    string `path:"name" enum:"profile,heap,allocs,goroutine" doc:"profile is that of the CPU"`
	Seconds int    `query:"seconds" default:"30" minimum:"1" maximum:"120" doc:"how long the CPU is sampled"`
	Debug   int    `query:"debug" minimum:"0" maximum:"2" doc:"1 or 2 for text, except of the CPU"`
	GC      bool   `query:"gc" doc:"collect garbage first"`
}

// rawAnswer is an answer that is not JSON.
type rawAnswer struct {
	ContentType string `header:"Content-Type"`
	Body        []byte
}

// addProfiles adds the routes for Go's profiles of this process.
func (t *Table) addProfiles() {
	const text, binary = "text/plain", "application/octet-stream"
	list := t.operation(RightAdmin, "GET /debug/pprof/", "List the profiles")
	list.Responses["200"] = t.response("OK", text, reflect.TypeFor[string]())
	huma.Register(t.api, list, func(context.Context, *struct{}) (*rawAnswer, error) {
		return &rawAnswer{text, []byte(profileIndex)}, nil
	})

	take := t.operation(RightAdmin, "GET /debug/pprof/{name}", "Profile the process")
	take.Responses["200"] = t.response("a file for go tool pprof, or text", text, reflect.TypeFor[string]())
	take.Responses["200"].Content[binary] = &huma.MediaType{Schema: &huma.Schema{Type: huma.TypeString, Format: "binary"}}
	huma.Register(t.api, take, func(ctx context.Context, in *profileRequest) (*rawAnswer, error) {
		var profile bytes.Buffer
		if err := in.write(ctx, &profile); err != nil {
			return nil, err
		}
		if in.Debug > 0 {
			return &rawAnswer{text, profile.Bytes()}, nil
		}
		return &rawAnswer{binary, profile.Bytes()}, nil
	})
}

// write takes the profile. That of the CPU is cut short when the node ends, so that a short run can be profiled too.
func (in *profileRequest) write(ctx context.Context, w io.Writer) error {
	if in.GC {
		runtime.GC()
	}
	if in.Name != "profile" {
		return pprof.Lookup(in.Name).WriteTo(w, in.Debug)
	}
	if in.Debug > 0 {
		return Invalid.Errorf("a CPU profile cannot be text: leave debug out, and read it with go tool pprof")
	}
	if err := pprof.StartCPUProfile(w); err != nil {
		return NotYet.Errorf("another CPU profile of this process is being taken: try again when it has ended")
	}
	defer pprof.StopCPUProfile()
	_ = wait.Sleep(ctx, time.Duration(in.Seconds)*time.Second)
	if denied, ok := errors.AsType[*Error](context.Cause(ctx)); ok {
		return denied // The token has ended.
	}
	return nil
}
