package step

import (
	"context"
	"fmt"

	"weir/internal/base/keys"
	"weir/internal/step/jq"
	"weir/topology"
)

// Route is a port, and the filter of the lines that leave by it.
type Route struct{ Port, Filter string }

var routeKind = Kind{
	Name: "route",
	Keys: func(s *Settings) keys.Set {
		routes := keys.Reading(keys.MapOf(keys.TextSchema), readRoutes)
		return keys.Set{"route": routes.Into(&s.Routes, "Ports and their jq filters. A line leaves by the first port whose filter holds.")}
	},
	ReadsJSON: true,
	isSet:     func(s *Settings) bool { return len(s.Routes) > 0 },
	compile: func(cfg *Config) (func() taker, error) {
		filters := make([]string, len(cfg.Routes))
		for i, r := range cfg.Routes {
			filters[i] = r.Filter
		}
		p, err := cfg.compileFilters(filters...)
		return func() taker { return router{p.Machine(cfg.outputsMax()), cfg.Routes} }, err
	},
}

// readRoutes reads ports and their filters, in the order of the file.
func readRoutes(d *keys.Decoder, n keys.Node, _ string) (routes []Route, err error) {
	if !keys.IsMapping(n) {
		return nil, d.Fail(n, "route must name ports and their filters, as in {errors: '.status >= 500'}, not %s", keys.Shape(n))
	}
	err = d.Each(n, "route", func(port string, at, v keys.Node) error {
		if port == topology.PortDead || port == topology.PortErr {
			return d.Fail(at, "a route cannot be named %s, since that port has a meaning of its own: choose another name", port)
		}
		if err := topology.CheckName(port); err != nil {
			return d.Fail(at, "a route: %v%s", err, commaHint(v))
		}
		filter, err := readFilter(d, v, "route "+port)
		routes = append(routes, Route{port, filter})
		return err
	})
	if err == nil && len(routes) == 0 {
		err = d.Fail(n, "route is empty: name a port and its filter, as in {errors: '.status >= 500'}")
	}
	return routes, err
}

// router is the step route.
type router struct {
	machine *jq.Machine
	routes  []Route
}

func (r router) SetSource(s jq.Source) { r.machine.SetSource(s) }

func (r router) take(ctx context.Context, w *worker, line []byte) error {
	if err := r.machine.Load(line); err != nil {
		return err
	}
	for i := range r.routes {
		values, err := r.machine.Run(ctx, i)
		if err != nil {
			return fmt.Errorf("route %s: %w", r.routes[i].Port, err)
		}
		for _, v := range values { // as for select, any true output will do
			if v.Truthy() {
				w.pass(&w.outputs[i], line)
				return nil
			}
		}
	}
	w.pass(w.plain, line)
	return nil
}
