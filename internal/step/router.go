package step

import (
	"context"
	"fmt"
	"strings"

	"weir/internal/configkey"
	"weir/internal/step/jq"
	"weir/internal/step/kind"
	"weir/topology"
)

// Route is a port, and the filter of the lines that leave by it.
type Route struct{ Port, Filter string }

var routeKind = Kind{
	Name: "route",
	Keys: func(s *Settings) keys.Set {
		routes := keys.NewType(keys.MapOf(keys.TextSchema), readRoutes)
		return keys.Set{"route": routes.Bind(&s.Routes, keys.ChangesResults, "Ports and their jq filters. A line leaves by the first port whose filter holds.")}
	},
	isSet: func(s *Settings) bool { return len(s.Routes) > 0 },
	traits: func(s *Settings) Traits {
		t := Traits{ReadsJSON: true, Passes: true}
		for _, r := range s.Routes {
			t.Filters += "," + r.Filter
			t.Routes = append(t.Routes, r.Port)
			t.RoutesAll = t.RoutesAll || strings.TrimSpace(r.Filter) == "true"
		}
		return t
	},
	uses: func(s *Settings) jq.Uses { return usesOf(filtersOf(s.Routes)...) },
	compile: func(cfg *Config) (func() taker, error) {
		p, err := cfg.compileFilters(filtersOf(cfg.Routes)...)
		return func() taker { return router{p.NewMachine(cfg.outputsMax()), cfg.Routes} }, err
	},
}

func filtersOf(routes []Route) (filters []string) {
	for _, r := range routes {
		filters = append(filters, r.Filter)
	}
	return filters
}

// readRoutes reads ports and their filters, in the order of the file.
func readRoutes(d *keys.Decoder, n keys.Node, _ string) (routes []Route, err error) {
	if !keys.IsMapping(n) {
		return nil, d.Errorf(n, "route must name ports and their filters, as in {errors: '.status >= 500'}, not %s", keys.DescribeNode(n))
	}
	err = d.ForEachPair(n, "route", func(port string, at, v keys.Node) error {
		if port == topology.PortDead || port == topology.PortErr {
			return d.Errorf(at, "a route cannot be named %s, since that port has a meaning of its own: choose another name", port)
		}
		if err := topology.CheckName(port); err != nil {
			return d.Errorf(at, "a route: %v%s", err, kind.CommaHint(v))
		}
		filter, err := kind.Filter.Read(d, v, "route "+port)
		routes = append(routes, Route{port, filter})
		return err
	})
	if err == nil && len(routes) == 0 {
		err = d.Errorf(n, "route is empty: name a port and its filter, as in {errors: '.status >= 500'}")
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
